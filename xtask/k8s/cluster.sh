#!/usr/bin/env bash
# Starts, enters and stops a one-node Kubernetes that lives in Linux namespaces and cgroups of its own.
#
#   check           fail if the cluster is running, or cannot run on this machine
#   up, down        start it; stop it and delete its data
#   exec [COMMAND]  run a command or a shell inside
#   run COMMAND     up, exec and down
#
# xtask/src/k8s/own.rs sets the CLUSTER_ variables. node.sh is process 1 of the namespaces: when it ends, the kernel
# ends every process in them, and their mounts, links and firewall rules disappear.
set -euo pipefail

here=$(dirname "$(readlink -f "$0")")
folder=$CLUSTER_FOLDER
programs=$CLUSTER_PROGRAMS/conda/bin:$CLUSTER_PROGRAMS/debian/usr/bin:$CLUSTER_PROGRAMS/debian/usr/sbin
hierarchies=(cpu cpuacct cpuset memory devices freezer blkio pids systemd)
start_timeout=300

fail() {
  echo "$*" >&2
  exit 1
}

start_time() { cut -d ' ' -f 22 "/proc/$1/stat" 2>/dev/null; }

# Prints the id of the `unshare` process if it is running. The start time protects against a reused id.
launcher() {
  local pid started
  [[ -s $folder/launcher ]] && read -r pid started <"$folder/launcher" &&
    [[ $(start_time "$pid") == "$started" ]] && echo "$pid"
}

# Prints the id of the namespaces' process 1 if it is running.
init() {
  local pid children
  pid=$(launcher) && children=$(<"/proc/$pid/task/$pid/children") && [[ -n $children ]] && echo "${children% }"
}

check() {
  local other="Use another cluster, such as kind, with --kubeconfig." name path
  [[ $(uname -s) == Linux && $EUID == 0 ]] || fail "Starting a cluster needs root on Linux. $other"
  for name in "${hierarchies[@]}"; do
    [[ -f /sys/fs/cgroup/$name/tasks ]] || fail "Starting a cluster needs cgroup v1, with a $name hierarchy. $other"
  done
  unshare --net --mount --pid --cgroup --fork true || fail "This process may not create Linux namespaces. $other"
  [[ -d /proc/sys/net/bridge ]] || fail "Starting a cluster needs a kernel module: run \`modprobe br_netfilter\`."
  for path in "$here" "$folder"; do
    [[ ! $(readlink -m "$path") =~ ^/(var/lib|var/log|run)/ ]] || fail "The cluster's mounts would hide $path."
  done
  ! init >/dev/null || fail "The cluster in $folder is already running."
}

# Creates a child of the current cgroup in every hierarchy, so that the limits of the caller also apply to the cluster.
create_cgroups() {
  local name current parent group
  for name in "${hierarchies[@]}"; do
    current=$(sed -En "s/^[0-9]+:([^:]*[,=])?$name(,[^:]*)?://p" /proc/self/cgroup)
    parent=$(readlink -f "/sys/fs/cgroup/$name$current")
    group=$parent/starling-k8s-$$
    echo "$group" >>"$folder/cgroups"
    mkdir -p "$group" # Two controllers can share a hierarchy.
    if [[ $name == cpuset ]]; then
      cat "$parent/cpuset.cpus" >"$group/cpuset.cpus"
      cat "$parent/cpuset.mems" >"$group/cpuset.mems"
    elif [[ $name == cpu ]]; then
      # By default the whole group has the weight of one process, and starves on a busy machine.
      echo $((8 * 1024)) >"$group/cpu.shares"
    fi
  done
}

join_cgroups() {
  local group
  while read -r group; do echo "$BASHPID" >"$group/cgroup.procs"; done <"$folder/cgroups"
}

up() {
  check
  down
  trap down EXIT
  trap 'exit 129' HUP
  trap 'exit 130' INT
  trap 'exit 143' TERM
  rm -rf "$folder/log"
  mkdir -p "$folder/log" "$folder/state/cluster"
  create_cgroups
  (
    join_cgroups
    exec env -i PATH="$programs:/usr/sbin:/usr/bin:/sbin:/bin" \
      setsid unshare --net --mount --uts --ipc --cgroup --pid --fork --kill-child --mount-proc --propagation private \
      bash "$here/node.sh" "$folder" "$CLUSTER_PROGRAMS/debian/usr/lib/cni" "$CLUSTER_IP_FAMILY"
  ) </dev/null &>"$folder/log/node.log" &
  echo "$! $(start_time $!)" >"$folder/launcher"
  SECONDS=0
  until [[ -e $folder/state/cluster/ready ]]; do
    if ! launcher >/dev/null || ((SECONDS > start_timeout)); then
      tail "$folder/log/node.log" >&2
      fail "The cluster did not start. Its logs are in $folder/log."
    fi
    sleep 0.5
  done
  echo "Kubernetes is up after $SECONDS s. Its logs are in $folder/log."
}

down() {
  trap '' HUP INT TERM # A second Ctrl-C must not interrupt the cleanup.
  local pid group deadline=$((SECONDS + 60))
  # --kill-child passes the signal on to process 1.
  if pid=$(launcher); then
    disown -a
    kill -KILL "$pid"
  fi
  if [[ -e $folder/cgroups ]]; then
    while read -r group; do
      # A cgroup can be removed only when its last process has ended.
      while [[ -d $group ]] && ! find "$group" -depth -type d -exec rmdir {} + 2>/dev/null; do
        ((SECONDS < deadline)) || fail "Cannot remove the cgroup $group."
        sleep 0.2
      done
    done <"$folder/cgroups"
  fi
  rm -rf --one-file-system "$folder/state" "$folder/cgroups" "$folder/launcher"
}

# Replaces this shell with a command inside the namespaces. No proxy can be reached from there.
enter() {
  local pid
  pid=$(init) || fail "The cluster is not running. Start it with \`cargo xtask k8s up\`."
  join_cgroups
  exec nsenter --target "$pid" --net --mount --pid --uts --ipc --cgroup --wdns="$PWD" \
    env -u http_proxy -u https_proxy -u all_proxy -u HTTP_PROXY -u HTTPS_PROXY -u ALL_PROXY \
    PATH="$programs:${CLUSTER_HELM:+$(dirname "$CLUSTER_HELM"):}$PATH:/usr/sbin" \
    KUBECONFIG=/var/lib/cluster/user.kubeconfig KUBECACHEDIR=/var/lib/cluster/cache "$@"
}

action=$1
shift
case $action in
  check | down) $action ;;
  up)
    up
    trap - EXIT
    echo "Try \`cargo xtask k8s exec kubectl get nodes\`. Stop it with \`cargo xtask k8s down\`."
    ;;
  exec) enter "${@:-${SHELL:-bash}}" ;;
  run)
    up
    # In the background, because bash runs a trap only after a foreground command has ended.
    enter "$@" &
    wait $!
    ;;
  *) fail "unknown action: $action" ;;
esac
