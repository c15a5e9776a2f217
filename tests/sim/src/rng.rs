//! Where chance comes from. Everything that chance decides belongs to one of a few subjects, and
//! each has a stream of its own: turning one kind of fault off leaves the others as they were.
//! What happens to one frame, in one fault, or in one life of a server does not even depend on
//! what happened to others before: it has a stream of its own too.

use wal::sim_disk::Random;

use super::plan::{CLIENTS_MAX, FaultKind, SERVERS_MAX};

/// The kinds of faults that there were first. What is added later draws its stream behind all
/// others: scripts that were kept go on to mean what they meant.
const FIRST_KINDS: usize = 16;

/// One stream for each subject, and for each fault. All follow from one seed.
pub(super) struct RngStreams {
    pub(super) plan: Random,
    pub(super) network: Random,
    pub(super) clock: Random,
    /// What clients ask.
    pub(super) planned_requests: Random,
    pub(super) nodes: Random,
    /// Whoever looks after the cluster.
    pub(super) operator: Random,
    /// How a run ends.
    pub(super) end: Random,
    /// What happens to the frame that is being sent.
    pub(super) frame: Random,
    faults: Vec<Random>,
    disks: [Random; SERVERS_MAX],
    clients: [Random; CLIENTS_MAX],
    /// What single things follow from.
    single: u64,
}

/// What has a stream for each single thing.
#[derive(Clone, Copy, Debug)]
pub(super) enum Single {
    /// A frame, by its path and its number on it.
    Frame,
    /// What a power cut leaves, by the server and its life.
    PowerCut,
    /// How long what died stays down, by the server and its life.
    Restart,
    /// The chance that a node is given, by the server and its life.
    Node,
    /// How a frame's snapshot is cut, by its path and its number on it.
    SnapshotCut,
    /// What goes wrong while a server starts, by the server and its life.
    Start,
    /// Whether a disk is lost or its server has moved, by the server and the time.
    Move,
    /// How long a part of a scan takes, by who asked, the attempt, and where the part ends.
    Scan,
    /// When a server is upgraded, by the server.
    Upgrade,
    /// A request that needs the feature level, by its name.
    Request,
    /// A watch, by its watcher and how many timers that has had.
    Watcher,
    /// A holder of leases, by its number.
    Holder,
    /// A forwarded write, by its number.
    Forwarder,
    /// A burst of writes that fills the quota, by its number.
    Filler,
    /// The client URLs of a server, by the server and its life.
    ClientUrls,
    /// A request of a user, by its time; or a retry, by its number and attempt.
    User,
    /// An action of the operator who uses etcd's API, or a partition after a claim, by its time.
    MemberOperator,
    /// A step of the operator who raises alarms, by its number.
    Alarm,
    /// A step of the client whose prefixes have quotas, by its number.
    Tenant,
}

impl RngStreams {
    pub(super) fn new(seed: u64) -> RngStreams {
        let mut root = Random::new(seed);
        let mut stream = || Random::new(root.draw());
        let mut rng = RngStreams {
            plan: stream(),
            network: stream(),
            clock: stream(),
            planned_requests: stream(),
            nodes: stream(),
            operator: stream(),
            end: stream(),
            frame: stream(),
            faults: (0..FIRST_KINDS).map(|_| stream()).collect(),
            disks: std::array::from_fn(|_| stream()),
            clients: std::array::from_fn(|_| stream()),
            single: root.draw(),
        };
        let later = (FIRST_KINDS..FaultKind::ALL.len()).map(|_| Random::new(root.draw()));
        rng.faults.extend(later);
        rng
    }

    /// What a fault of this kind is like that strikes at the moment.
    pub(super) fn fault(&mut self, kind: FaultKind) -> &mut Random {
        &mut self.faults[kind as usize]
    }

    /// How long a server's disk takes.
    pub(super) fn disk(&mut self, server: usize) -> &mut Random {
        &mut self.disks[server]
    }

    /// How a client goes about what it wants.
    pub(super) fn client(&mut self, client: usize) -> &mut Random {
        &mut self.clients[client]
    }

    /// The stream of one thing.
    pub(super) fn single(&self, what: Single, names: [u64; 3]) -> Random {
        let begin = Random::new(self.single ^ what as u64);
        let mix = |mut random: Random, name: u64| Random::new(random.draw() ^ name);
        names.into_iter().fold(begin, mix)
    }
}

/// What is asked of a stream.
pub(super) trait RandomExt {
    /// Whether something happens that happens so often in a thousand times.
    fn permille(&mut self, permille: u64) -> bool;
    /// A number of a range, its ends included.
    fn between(&mut self, first: u64, last: u64) -> u64;
    /// One of a few.
    fn pick<T: Copy>(&mut self, from: &[T]) -> T;
    /// The place of one of so many, at least one.
    fn place(&mut self, count: usize) -> usize;
}

impl RandomExt for Random {
    fn permille(&mut self, permille: u64) -> bool {
        self.below(1000) < permille
    }

    fn between(&mut self, first: u64, last: u64) -> u64 {
        first + self.below(last - first + 1)
    }

    fn pick<T: Copy>(&mut self, from: &[T]) -> T {
        from[self.place(from.len())]
    }

    fn place(&mut self, count: usize) -> usize {
        assert!(count > 0, "there is nothing to choose from");
        usize::try_from(self.below(count as u64)).expect("it is below a usize")
    }
}
