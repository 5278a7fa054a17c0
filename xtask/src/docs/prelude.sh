# The start of each page's script. $HOME is the page's own folder, and $ROOT is the repository.
set -euo pipefail

declare -A terminals=()

# Presses Ctrl-C in a terminal, and waits until its command has ended.
interrupt() {
  local pid=${terminals[$1]:-}
  [ -n "$pid" ] || return 0
  kill -INT -- "-$pid" 2> /dev/null || true
  wait "$pid" || true
  unset "terminals[$1]"
}

# Interrupts what runs in a terminal, and starts these commands there.
terminal() {
  interrupt "$1"
  : > "$HOME/terminal-$1.log"
  set -m # The commands get a process group of their own, and do not ignore SIGINT.
  (eval "$2") >> "$HOME/terminal-$1.log" 2>&1 &
  set +m
  terminals[$1]=$!
}

# Waits until a terminal has printed each line of the text. Fails if its command ends first.
output() {
  local line log="$HOME/terminal-$1.log"
  while read -r line; do
    until grep -qF -- "$line" "$log"; do
      kill -0 "${terminals[$1]}" 2> /dev/null || grep -qF -- "$line" "$log"
      sleep 0.1
    done
  done <<< "$2"
}

# Does in Chromium what the page tells its reader to do. `tests/support/tabs.mjs` lists the actions.
browser() {
  [ -n "${TABS_PID:-}" ] || coproc TABS { exec node "$ROOT/tests/support/tabs.mjs"; }
  echo "$*" >&"${TABS[1]}"
  read -r -u "${TABS[0]}"
}

# Validates a unit file, if the machine has systemd. The exit code of systemd-analyze does not reflect its findings.
verify_unit() {
  command -v systemd-analyze > /dev/null || return 0
  sed -i "s|/usr/local/bin/starling|$SERVER_BIN|; s|^User=.*|User=$(id -un)|" "$1"
  systemd-analyze verify "./$1" 2> found || true
  ! grep "$1" found
}

# The cargo commands of the pages use the binary under test, because a build takes many minutes.
cargo() {
  case "$*" in
    "run -- "*) "$SERVER_BIN" "${@:3}" ;;
    "xtask install"*) CARGO_MANIFEST_DIR="$ROOT/xtask" "$XTASK_BIN" install --binary "$SERVER_BIN" "${@:3}" ;;
    *) echo "the tests cannot run: cargo $*" >&2 && return 1 ;;
  esac
}

# Stops the page's processes, because the next page uses the same ports. Prints the terminals after a failure.
finish() {
  local status=$? name
  [ "$status" = 0 ] || tail -n 30 "$HOME"/terminal-*.log 2> /dev/null || true
  # Workers stop before the nodes that were started first.
  for name in $(printf '%s\n' "${!terminals[@]}" | sort -r); do interrupt "$name"; done
  kill $(jobs -p) 2> /dev/null || true
  wait
}
trap finish EXIT
trap 'exit 1' TERM
