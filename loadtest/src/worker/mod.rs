//! One load generator process: thousands of connections on one thread, driven by epoll.
//!
//! - One non-blocking loop serves members, publishers and the coordinator's commands.
//! - The publish schedule is checked between socket reads, so that a large incoming fan-out does not delay publishing.
//! - The state machines (`Ramp`, `Churn`, `Publishing`, `Receiving`, `Client`) have no clock and do no I/O. `clients`
//!   creates the peers, `traffic` moves bytes, `timers` runs timed work, and `settling` ends a measurement.
//! - With a journey there are no publishers. Each member is one of `Users`, whose I/O is in `journeys`.

mod alerts;
mod churn;
mod clients;
mod content;
mod journeys;
mod link;
mod losses;
mod marker;
pub(crate) mod messages;
mod peer;
mod publishing;
mod ramp;
mod receiving;
pub(crate) mod remote;
mod send_times;
mod sessions;
mod settling;
mod stream;
mod timers;
mod tls;
mod tracker;
mod traffic;
mod users;

use std::collections::BTreeMap;
use std::io;
use std::mem::MaybeUninit;
use std::os::fd::OwnedFd;
use std::rc::Rc;
use std::sync::Arc;

use anyhow::Context as _;
use rustix::event::epoll;

use self::alerts::Alerts;
use self::churn::Churn;
use self::link::CommandReader;
use self::messages::{Phase, Spec, WorkerCommand, WorkerEvent};
use self::peer::{Peer, State};
use self::publishing::Publishing;
use self::ramp::Ramp;
use self::receiving::Receiving;
use self::settling::Settling;
use self::stream::Stream;
use self::users::Users;
use crate::client::{Ack, Call, Endpoint, PublishTemplate, Script};
use crate::scenario::plan::Pace;
use crate::scenario::rooms::Rooms;
use crate::util::clock;

/// Socket events taken from the kernel at a time.
const EVENTS_MAX: usize = 1024;
/// The publish schedule is checked after handling this many ready sockets, which is about every 30 microseconds.
const SOCKETS_BETWEEN_PUBLISHES: usize = 16;
/// Size of the read buffer. Large enough for a burst of several hundred messages.
const SCRATCH: usize = 128 * 1024;
/// The epoll token of stdin.
const STDIN: u64 = u64::MAX;

/// The `worker` command: executes commands from stdin until it closes.
///
/// # Errors
/// The coordinator disconnected or sent an invalid command, or a system call failed.
pub(crate) fn run() -> anyhow::Result<()> {
    let mut commands = CommandReader::default();
    let spec = loop {
        match commands.wait_first().context("no setup on stdin; without --listen, `worker` is started by `run`")? {
            WorkerCommand::Clock => link::send(&WorkerEvent::Clock { at_ns: clock::now_ns() })?,
            WorkerCommand::Setup(spec) => break spec,
            WorkerCommand::Grow { .. }
            | WorkerCommand::JoinPublishers
            | WorkerCommand::Begin(_)
            | WorkerCommand::Go { .. }
            | WorkerCommand::Halt
            | WorkerCommand::ProbesForAll(_)
            | WorkerCommand::Settle(_) => {
                anyhow::bail!("the first command must be the setup")
            }
        }
    };
    clock::adjust(spec.clock_offset_ns);
    rustix::io::ioctl_fionbio(io::stdin(), true).context("stdin")?;
    let mut worker = Worker::new(*spec)?;
    worker.handle_commands(&mut commands)?;
    let outcome = worker.serve(&mut commands);
    if let Err(error) = &outcome {
        // If this fails too, the coordinator has already disconnected.
        let _ = link::send(&WorkerEvent::Fatal(format!("{error:#}")));
    }
    outcome
}

struct Worker {
    spec: Spec,
    /// The targets of `spec`, shared by the peers.
    endpoints: Vec<Rc<Endpoint>>,
    /// `None` if no target uses TLS.
    tls: Option<Arc<rustls::ClientConfig>>,
    alerts: Alerts,
    rooms: Rooms,
    epoll: OwnedFd,
    scratch: Vec<u8>,
    payload: Vec<u8>,
    outcomes: Vec<Outcome>,
    /// Publishers first, then members.
    peers: Vec<Peer>,
    own_publishers: usize,
    /// Indexes of the peers that read slowly.
    slow: Vec<usize>,
    /// The publish packet template of each publisher.
    templates: Vec<PublishTemplate>,
    /// The connect and join packets that members share, keyed by room.
    member_scripts: BTreeMap<u32, Rc<Script>>,
    /// `None` without a journey.
    users: Option<Users>,
    /// The users' HTTP requests in flight.
    requests: BTreeMap<usize, (Stream, Call)>,
    ramp: Option<Ramp>,
    churn: Churn,
    publishing: Option<Publishing>,
    receiving: Receiving,
    settling: Option<Settling>,
    /// When the current measurement began.
    start_ns: u64,
    /// Whether the coordinator has ended the current measurement early.
    is_halted: bool,
    /// Members that were joined when the measurement began.
    present: u32,
    /// The processor time when the current ramp or measurement began.
    cpu_at_start_ns: u64,
    disconnects: u64,
    next_tick_ns: u64,
    next_housekeeping_ns: u64,
}

/// A client event other than a message, queued until the read returns.
enum Outcome {
    /// Connected: the time, and whether the session was recovered.
    Connected(u64, bool),
    /// Joined: the time, and the number of history items.
    Joined(u64, u32),
    /// A publish ack: the time, the ack id and the content.
    Ack(u64, u64, Ack),
}

impl Worker {
    fn new(spec: Spec) -> anyhow::Result<Worker> {
        let needs_tls = spec.targets.iter().any(|target| target.tls_name.is_some());
        let epoll = epoll::create(epoll::CreateFlags::CLOEXEC)?;
        epoll::add(&epoll, io::stdin(), epoll::EventData::new_u64(STDIN), epoll::EventFlags::IN)?;
        let mut worker = Worker {
            endpoints: spec.targets.iter().cloned().map(Rc::new).collect(),
            tls: needs_tls.then(|| tls::config(&spec.authorities)).transpose().context("cannot set up TLS")?,
            alerts: Alerts::default(),
            rooms: Rooms::new(spec.rooms, spec.zipf),
            epoll,
            scratch: vec![0; SCRATCH],
            payload: Vec::new(),
            outcomes: Vec::new(),
            peers: Vec::new(),
            own_publishers: 0,
            slow: Vec::new(),
            templates: Vec::new(),
            member_scripts: BTreeMap::new(),
            users: spec.journey.clone().map(|source| Users::new(source, spec.payload)).transpose()?,
            requests: BTreeMap::new(),
            ramp: None,
            churn: Churn::new(&spec),
            publishing: None,
            receiving: Receiving::default(),
            settling: None,
            start_ns: 0,
            is_halted: false,
            present: 0,
            cpu_at_start_ns: 0,
            disconnects: 0,
            next_tick_ns: clock::now_ns(),
            next_housekeeping_ns: 0,
            spec,
        };
        worker.add_publishers();
        Ok(worker)
    }

    fn serve(&mut self, commands: &mut CommandReader) -> anyhow::Result<()> {
        let mut events = [const { MaybeUninit::<epoll::Event>::uninit() }; EVENTS_MAX];
        while !commands.ended() {
            self.run_due(clock::now_ns())?;
            let timeout = clock::until(self.next_due(), clock::now_ns());
            let (ready, _) = match epoll::wait(&self.epoll, &mut events, timeout.as_ref()) {
                Ok(ready) => ready,
                Err(rustix::io::Errno::INTR) => continue,
                Err(error) => return Err(error).context("epoll"),
            };
            for (number, event) in ready.iter().enumerate() {
                let epoll::Event { data, flags } = *event;
                if data.u64() == STDIN {
                    self.handle_commands(commands)?;
                    continue;
                }
                if let Some(index) = data.u64().checked_sub(journeys::FIRST_REQUEST) {
                    self.handle_request_ready(usize::try_from(index)?);
                } else if let Some((index, channel)) = peer::of_token(data.u64()) {
                    self.handle_ready(index, channel, flags);
                }
                if number % SOCKETS_BETWEEN_PUBLISHES == 0 {
                    self.publish_due();
                }
            }
        }
        Ok(())
    }

    fn handle_commands(&mut self, commands: &mut CommandReader) -> anyhow::Result<()> {
        for command in commands.read().context("cannot read commands")? {
            let now_ns = clock::now_ns();
            match command {
                WorkerCommand::Setup(_) | WorkerCommand::Clock => anyhow::bail!("received a second setup command"),
                WorkerCommand::Grow { members, over_ns } => self.start_ramp(members, over_ns, now_ns),
                WorkerCommand::JoinPublishers => {
                    self.spec.publishers_join = true;
                    self.ramp = Some(Ramp::new(0, self.own_publishers, 0, now_ns));
                }
                WorkerCommand::Begin(phase) => {
                    self.begin(phase);
                    link::send(&WorkerEvent::Armed)?;
                }
                WorkerCommand::Go { start_ns } => self.go(start_ns),
                WorkerCommand::Halt => self.halt(now_ns)?,
                WorkerCommand::Settle(accounts) => self.start_settling(accounts, now_ns),
                WorkerCommand::ProbesForAll(probes) => {
                    if let Some(users) = &mut self.users {
                        users.expect_probes(probes);
                    }
                }
            }
        }
        Ok(())
    }

    fn start_ramp(&mut self, members: u32, over_ns: u64, now_ns: u64) {
        // Start after the last peer that should already be connected. Initially there is none, so the publishers
        // connect too.
        let from = self.peers.iter().rposition(|peer| peer.wanted).map_or(0, |last| last + 1);
        let to = self.own_publishers + self.spec.share(members) as usize;
        while self.peers.len() < to {
            self.add_member();
        }
        self.users.iter_mut().for_each(|users| users.plan(to, members));
        self.cpu_at_start_ns = clock::cpu_ns();
        self.ramp = Some(Ramp::new(from, to, over_ns, now_ns));
    }

    fn begin(&mut self, phase: Phase) {
        let publishers = self
            .users
            .as_mut()
            .map_or(self.spec.publishers_per_room(), |users| users.begin(phase.run, clock::now_ns()));
        let mut audience: BTreeMap<u32, u32> = BTreeMap::new();
        self.present = self.joined();
        for peer in self.peers.iter_mut().skip(self.own_publishers) {
            peer.stayed = peer.state == State::Ready && !peer.placement.slow;
            peer.tracker.reset(publishers);
            *audience.entry(peer.placement.room).or_default() += u32::from(peer.stayed);
        }
        let acked = self.templates.iter().any(|template| template.acked);
        let open = matches!(phase.pace, Pace::Open { .. });
        self.publishing =
            Some(Publishing::new(&self.spec, phase, acked, |room| audience.get(&room).copied().unwrap_or(0)));
        self.receiving = Receiving::new(Some(phase.run), open);
        (self.settling, self.is_halted) = (None, false);
        self.alerts.begin_measurement();
        drop(self.churn.take_stats());
    }

    fn go(&mut self, start_ns: u64) {
        self.start_ns = start_ns;
        self.cpu_at_start_ns = clock::cpu_ns();
        if let Some(publishing) = &mut self.publishing {
            publishing.start(start_ns);
            self.users.iter_mut().for_each(|users| users.start_hold(start_ns, publishing.end_ns()));
            self.churn.start(self.present, start_ns, publishing.end_ns());
        }
    }

    fn halt(&mut self, now_ns: u64) -> io::Result<()> {
        self.is_halted = true;
        self.churn.halt();
        self.publishing.iter_mut().for_each(|publishing| publishing.halt(now_ns));
        self.users.iter_mut().for_each(Users::halt);
        self.finish_ramp(now_ns)
    }

    /// Reports the results of the current ramp, if there is one.
    fn finish_ramp(&mut self, now_ns: u64) -> io::Result<()> {
        let Some(ramp) = self.ramp.take() else { return Ok(()) };
        let cpu_ns = clock::cpu_ns().saturating_sub(self.cpu_at_start_ns);
        link::send(&WorkerEvent::Grown(Box::new(ramp.finish(self.joined(), cpu_ns, now_ns))))
    }

    fn joined(&self) -> u32 {
        let members = self.peers.iter().skip(self.own_publishers);
        u32::try_from(members.filter(|peer| peer.state == State::Ready).count()).unwrap_or(u32::MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::client::Dialect;
    use crate::scenario::behavior::{Content, Reconnect, TransportMix};

    /// A spec with one worker, one target, one room and one publisher.
    pub(super) fn spec() -> Spec {
        Spec {
            worker: 0,
            clock_offset_ns: 0,
            workers: 1,
            targets: vec![Endpoint::plain("127.0.0.1:1".parse().unwrap())],
            authorities: Vec::new(),
            publishers_join: false,
            content: Content::Padding,
            sources: Vec::new(),
            dialect: Dialect::Room,
            transport: TransportMix::default(),
            namespace: "/".to_owned(),
            auth: String::new(),
            room: "r".to_owned(),
            rooms: 1,
            zipf: 0.0,
            publishers: 1,
            payload: 64,
            binary: false,
            msgpack: false,
            history: 0,
            presence: false,
            slow: None,
            churn_s: None,
            storm: None,
            reconnect: Reconnect::Official,
            journey: None,
            settle_ns: 30_000_000_000,
        }
    }

    #[test]
    fn rooms_on_three_servers_have_equal_sizes_and_members_on_each_server() {
        for (rooms, size) in [(1000, 10), (30, 9)] {
            let spec = Spec { rooms, targets: vec![spec().targets.remove(0); 3], ..spec() };
            let mut members = vec![[0; 3]; rooms as usize];
            for index in 0..rooms * size {
                members[Rooms::new(rooms, 0.0).of(spec.room_position(index)) as usize][spec.target(index)] += 1;
            }
            assert!(members.iter().all(|room| room.iter().sum::<u32>() == size && !room.contains(&0)), "{rooms} rooms");
        }
    }
}
