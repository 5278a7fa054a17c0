//! A cluster with one workload: the reconcile loop that executes the controllers' decisions.
//!
//! Invariants: it runs on one thread; decisions are made in `controller`, `services` and `autoscaler`, which use no
//! clock and no processes; the desired state changes only through [`Cluster::apply`] and [`Cluster::scale`].

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use tokio::time::{Instant, MissedTickBehavior, interval, sleep};
use tokio_util::task::TaskTracker;

use crate::api::Keep;
use crate::cgroups::{self, Group};
use crate::controller::{self, Action, Desired, Observed};
use crate::journal::Journal;
use crate::network;
use crate::objects::{Objects, Revision};
use crate::plan::{self, Identity, Image};
use crate::pod::Pod;
use crate::sandbox::{Bind, Spec, User};
use crate::services::{self, Endpoint, Names};
use crate::volumes::Store;
use crate::{dns, scaler, secrets};

/// The interval of the reconcile loop.
const RECONCILE_INTERVAL: Duration = Duration::from_millis(100);
/// How long pods may take to terminate beyond their grace period.
const STOP_MARGIN: Duration = Duration::from_secs(15);

/// The desired state of the workload, and its running pods.
pub(crate) struct Cluster {
    pub(crate) journal: Journal,
    pub(crate) store: Store,
    objects: RefCell<Objects>,
    replicas: Cell<u32>,
    /// The last revision that all pods ran; see [`Desired::current`].
    current: RefCell<Rc<Revision>>,
    pods: RefCell<Vec<Rc<Pod>>>,
    created: Cell<u32>,
    names: RefCell<Names>,
    rules: RefCell<String>,
    tasks: TaskTracker,
}

impl Cluster {
    /// Creates the network and starts reconciling the objects. This process must be in its own Linux namespaces.
    pub(crate) async fn start(dir: &Path, objects: Objects, replicas: Option<u32>) -> Result<Rc<Cluster>> {
        network::create()?;
        let cluster = Rc::new(Cluster {
            journal: Journal::new(),
            store: Store { dir: dir.to_owned() },
            replicas: Cell::new(replicas.unwrap_or_else(|| first_replicas(&objects))),
            current: RefCell::new(objects.revision.clone()),
            objects: RefCell::new(objects.clone()),
            pods: RefCell::default(),
            created: Cell::new(0),
            names: RefCell::default(),
            rules: RefCell::default(),
            tasks: TaskTracker::new(),
        });
        for object in &objects.not_run {
            cluster.journal.event("localset", &format!("{object} needs a real cluster and is ignored"));
        }
        cluster.apply(objects)?;
        let socket = dns::open(network::HUB).await?;
        let own = cluster.clone();
        let respond = move |query: &[u8]| dns::respond(&own.names.borrow(), query);
        cluster.tasks.spawn_local(dns::serve(socket, respond));
        cluster.tasks.spawn_local(scaler::run(cluster.clone()));
        let own = cluster.clone();
        cluster.tasks.spawn_local(async move {
            let mut turn = interval(RECONCILE_INTERVAL);
            turn.set_missed_tick_behavior(MissedTickBehavior::Delay);
            loop {
                turn.tick().await;
                if let Err(error) = own.reconcile() {
                    own.journal.fault("localset", &format!("{error:#}"));
                    sleep(Duration::from_secs(1)).await;
                }
            }
        });
        Ok(cluster)
    }

    /// Replaces the Kubernetes objects, as `kubectl apply` does. The replica count is not changed.
    pub(crate) fn apply(&self, objects: Objects) -> Result<()> {
        self.image(&objects.revision)?;
        for made in secrets::make(&objects, &self.store)? {
            self.journal.event("localset", &format!("generated the Secret {made}, which is in no manifest"));
        }
        self.objects.replace(objects);
        self.refresh()
    }

    /// The objects that were applied last.
    pub(crate) fn objects(&self) -> Objects {
        self.objects.borrow().clone()
    }

    /// Sets the desired number of pods.
    pub(crate) fn scale(&self, replicas: u32) {
        if self.replicas.replace(replicas) != replicas {
            self.journal.event("localset", &format!("scaling to {replicas} pods"));
        }
    }

    /// The desired number of pods.
    pub(crate) fn replicas(&self) -> u32 {
        self.replicas.get()
    }

    /// All pods, including terminating ones.
    pub(crate) fn pods(&self) -> Vec<Rc<Pod>> {
        self.pods.borrow().clone()
    }

    /// The pod with this ordinal, unless it is terminating.
    pub(crate) fn pod(&self, ordinal: u32) -> Result<Rc<Pod>> {
        let pods = self.pods.borrow();
        let pod = pods.iter().find(|pod| pod.ordinal == ordinal && !pod.terminating.is_cancelled());
        pod.cloned().with_context(|| format!("no pod has the number {ordinal}"))
    }

    /// Waits up to five seconds for the pod with this ordinal to be created.
    pub(crate) async fn pod_soon(&self, ordinal: u32) -> Result<Rc<Pod>> {
        for _ in 0..50 {
            if let Ok(pod) = self.pod(ordinal) {
                return Ok(pod);
            }
            sleep(RECONCILE_INTERVAL).await;
        }
        self.pod(ordinal)
    }

    /// Waits until the desired state is reached, as `kubectl rollout status` does. Returns the time taken.
    pub(crate) async fn settled(&self, limit: Duration) -> Result<Duration> {
        let begun = Instant::now();
        while !self.is_settled() {
            if begun.elapsed() > limit {
                bail!("the pods did not reach the desired state in {} s: see the events above", limit.as_secs());
            }
            sleep(RECONCILE_INTERVAL).await;
        }
        Ok(begun.elapsed())
    }

    /// Whether the pods are in the desired state.
    pub(crate) fn is_settled(&self) -> bool {
        self.wanted().is_reached(&self.observed(), Instant::now())
    }

    /// Brings changed ConfigMaps and Secrets into the volumes of running pods.
    pub(crate) fn refresh(&self) -> Result<()> {
        let objects = self.objects.borrow();
        for pod in self.pods.borrow().iter().filter(|pod| !pod.terminating.is_cancelled()) {
            // A pod of an older revision may refer to files that no longer exist, so its volumes are left unchanged.
            if pod.revision.name == objects.revision.name {
                self.store.mount(&objects, &pod.revision, &pod.name)?;
            }
        }
        Ok(())
    }

    fn wanted(&self) -> Desired {
        let (objects, current) = (self.objects.borrow(), self.current.borrow());
        let spec = &objects.set.spec;
        Desired {
            replicas: self.replicas.get(),
            management: spec.pod_management_policy,
            update: spec.update_strategy.kind,
            partition: spec.update_strategy.rolling_update.partition,
            min_ready: Duration::from_secs(spec.min_ready_seconds),
            current: current.name.clone(),
            next: objects.revision.name.clone(),
        }
    }

    fn observed(&self) -> Vec<Observed> {
        let observed = |pod: &Rc<Pod>| Observed {
            ordinal: pod.ordinal,
            revision: pod.revision.name.clone(),
            ready_since: pod.ready_since.get(),
            terminating: pod.terminating.is_cancelled(),
        };
        self.pods.borrow().iter().map(observed).collect()
    }

    fn reconcile(self: &Rc<Self>) -> Result<()> {
        self.remove_terminated()?;
        let (wanted, observed, now) = (self.wanted(), self.observed(), Instant::now());
        for action in controller::step(&wanted, &observed, now) {
            match action {
                Action::Create { ordinal, revision } => self.create(ordinal, &revision)?,
                Action::Delete { ordinal } => self.delete(ordinal)?,
            }
        }
        if wanted.current != wanted.next && wanted.partition == 0 && wanted.is_reached(&observed, now) {
            self.current.replace(self.objects.borrow().revision.clone());
            self.journal.event("localset", &format!("all pods have revision {}", wanted.next));
        }
        self.update_services()
    }

    /// Removes terminated pods, and deletes their claims if the retention policy requires it.
    fn remove_terminated(&self) -> Result<()> {
        let objects = self.objects.borrow();
        let spec = &objects.set.spec;
        for pod in self.pods.borrow().iter().filter(|pod| pod.terminated.get()) {
            let scaled = pod.ordinal >= self.replicas.get();
            if scaled && spec.persistent_volume_claim_retention_policy.when_scaled == Keep::Delete {
                for claim in &spec.volume_claim_templates {
                    std::fs::remove_dir_all(self.store.claim(&claim.metadata.name, &pod.name))?;
                }
            }
        }
        self.pods.borrow_mut().retain(|pod| !pod.terminated.get());
        Ok(())
    }

    fn create(self: &Rc<Self>, ordinal: u32, revision: &str) -> Result<()> {
        let objects = self.objects.borrow();
        let current = self.current.borrow();
        let revision = if current.name == revision { &*current } else { &objects.revision };
        let number = self.created.replace(self.created.get() + 1);
        let name = format!("{}-{ordinal}", objects.set.metadata.name);
        let image = self.image(revision)?;
        let user = plan::user(revision, &image.config)?;
        let group = self.group(&name, revision);
        let pod = Pod::new(name, ordinal, revision.clone(), network::pod_address(number), user.clone(), group);
        let pod = Rc::new(pod);
        let spec = self.spec(&objects, &pod, image, user)?;
        let folder = self.store.dir.join("pods").join(&pod.name);
        self.journal.event(&pod.name, &format!("created from revision {} at {}", revision.name, pod.address));
        self.pods.borrow_mut().push(pod.clone());
        let own = self.clone();
        self.tasks.spawn_local(async move { pod.supervise(spec, folder, &own.journal).await });
        Ok(())
    }

    /// The container image of a pod template revision. `images.json` is read on each call, because images are built
    /// while the cluster runs.
    pub(crate) fn image(&self, revision: &Revision) -> Result<Image> {
        let name = &revision.container().image;
        let text = std::fs::read(self.store.dir.join("images.json")).context("there are no images")?;
        let mut images: BTreeMap<String, Image> = serde_json::from_slice(&text).context("images.json")?;
        images.remove(name).with_context(|| format!("there is no image `{name}`"))
    }

    fn group(&self, pod: &str, revision: &Revision) -> Option<Group> {
        let memory = revision.container().resources.limits.get("memory");
        cgroups::limit(&self.store.dir, pod, memory.map(String::as_str)).unwrap_or_else(|error| {
            self.journal.event(pod, &format!("NOT LIMITED: {error:#}"));
            None
        })
    }

    fn spec(&self, objects: &Objects, pod: &Pod, image: Image, user: User) -> Result<Spec> {
        let container = pod.revision.container();
        let identity = Identity { name: &pod.name, address: pod.address };
        let environment = plan::environment(container, &image.config, identity)?;
        let command = plan::command(container, &image.config, &environment);
        let mut mounts = self.store.mount(objects, &pod.revision, &pod.name)?;
        mounts.extend(self.resolver(pod)?);
        mounts.extend(pod.group.as_ref().map(Group::bind));
        Ok(Spec {
            root: image.root,
            mounts,
            hostname: pod.name.clone(),
            user,
            environment,
            command,
            group: pod.group.as_ref().map(|group| group.folder.clone()),
        })
    }

    /// Writes the pod's `resolv.conf` and `hosts`, as the kubelet does.
    fn resolver(&self, pod: &Pod) -> Result<[Bind; 2]> {
        let folder = self.store.dir.join("pods").join(&pod.name);
        let suffix = services::full_name("").trim_start_matches('.').to_owned();
        let resolv =
            format!("search {suffix} svc.cluster.local cluster.local\nnameserver {}\noptions ndots:5\n", network::HUB);
        let hosts = format!("127.0.0.1 localhost\n{} {}\n", pod.address, pod.name);
        let file = |name: &str, text: String| -> Result<Bind> {
            let from = folder.join(name);
            std::fs::write(&from, text)?;
            Ok(Bind { from, to: Path::new("/etc").join(name), read_only: true })
        };
        Ok([file("resolv.conf", resolv)?, file("hosts", hosts)?])
    }

    /// Deletes a pod. The controller recreates it if it is still wanted.
    pub(crate) fn delete(&self, ordinal: u32) -> Result<()> {
        let pod = self.pod(ordinal)?;
        self.journal.event(&pod.name, "deleted");
        pod.terminating.cancel();
        Ok(())
    }

    /// All pods as service endpoints.
    pub(crate) fn endpoints(&self) -> Vec<Endpoint> {
        let endpoint = |pod: &Rc<Pod>| Endpoint {
            name: pod.name.clone(),
            address: pod.address,
            ready: pod.ready_since.get().is_some(),
            terminating: pod.terminating.is_cancelled(),
        };
        self.pods.borrow().iter().map(endpoint).collect()
    }

    /// Updates the DNS records and the routing rules of the services.
    fn update_services(&self) -> Result<()> {
        let endpoints = self.endpoints();
        let objects = self.objects.borrow();
        self.names.replace(services::names(&objects.services, &objects.set.spec.service_name, &endpoints));
        let rules = services::rules(&objects.services, &endpoints, &objects.revision);
        if *self.rules.borrow() != rules {
            network::set_rules(&rules)?;
            self.rules.replace(rules);
        }
        Ok(())
    }

    /// Stops all pods at once and waits until they have terminated, as when the workload is deleted.
    pub(crate) async fn stop(&self) -> Result<()> {
        self.scale(0);
        let grace = Duration::from_secs(self.objects.borrow().revision.pod.termination_grace_period_seconds);
        let begun = Instant::now();
        while !self.pods.borrow().is_empty() {
            if begun.elapsed() > grace + STOP_MARGIN {
                let left: Vec<String> = self.pods.borrow().iter().map(|pod| pod.name.clone()).collect();
                bail!("{} did not terminate in {} s", left.join(", "), begun.elapsed().as_secs());
            }
            sleep(RECONCILE_INTERVAL).await;
        }
        let delete =
            self.objects.borrow().set.spec.persistent_volume_claim_retention_policy.when_deleted == Keep::Delete;
        if delete { Ok(self.store.delete_claims()?) } else { Ok(()) }
    }
}

/// The initial replica count: the StatefulSet's, or else the autoscaler's minimum.
fn first_replicas(objects: &Objects) -> u32 {
    let least = objects.autoscaler.as_ref().map(|scaler| scaler.spec.min_replicas);
    objects.set.spec.replicas.or(least).unwrap_or(1)
}
