//! Several replicas whose values are in files, on a network that loses no message.

use raft::Input;

use super::*;

const IDS: [&str; 5] = ["s1", "s2", "s3", "s4", "s5"];

#[derive(Default)]
struct Network(Vec<(NodeId, Input)>);

impl Transport for Network {
    fn send(&mut self, envelope: Envelope) {
        self.0.push((envelope.to.id, Input::Message(envelope)));
    }

    fn send_snapshot(&mut self, envelope: &SnapshotEnvelope) -> Carried {
        self.0.push((envelope.to.id, Input::Snapshot(envelope.clone())));
        Carried::Taken
    }
}

/// The servers that are running.
struct Cluster {
    servers: Vec<Server>,
    network: Network,
}

impl Cluster {
    fn create_disks() -> [SimDisk; 5] {
        let voters = IDS.map(|id| {
            let member = open(&SimDisk::new(), id).unwrap().identity().member;
            Voter { member, address: format!("{id}:1") }
        });
        IDS.map(|id| {
            let disk = SimDisk::new();
            let configuration = Configuration::new(voters.to_vec()).unwrap();
            let cluster = InitialCluster { name: "demo".into(), configuration };
            open(&disk, id).unwrap().create_cluster(cluster, &log_options()).unwrap();
            disk
        })
    }

    /// Starts a bare majority, whose first server wins the election.
    fn start(disks: &[SimDisk; 5], positions: [usize; 3]) -> Cluster {
        let servers = positions.map(|at| Server::start_as(&disks[at], IDS[at]).unwrap());
        let mut cluster = Cluster { servers: servers.into(), network: Network::default() };
        for _ in 0..1000 {
            cluster.servers[0].replica.tick();
            cluster.step();
            if cluster.leader() == Some(0) {
                return cluster;
            }
        }
        panic!("the first server was not elected");
    }

    fn leader(&self) -> Option<usize> {
        let mut nodes = self.servers.iter().map(|server| server.replica.node());
        nodes.position(|node| node.leader() == Some(node.me().id))
    }

    /// Delivers the messages in flight, and runs each server until it is idle.
    fn step(&mut self) {
        for (to, input) in std::mem::take(&mut self.network.0) {
            let server = self.servers.iter_mut().find(|it| it.replica.node().me().id == to);
            match (server, input) {
                (Some(server), Input::Message(envelope)) => server.replica.step(envelope),
                (Some(server), Input::Snapshot(envelope)) => server.replica.step_snapshot(envelope),
                _ => {}
            }
        }
        self.servers.iter_mut().for_each(|server| server.run(&mut self.network).unwrap());
    }

    fn pass(&mut self, ticks: u32) {
        for _ in 0..ticks {
            self.servers.iter_mut().for_each(|server| server.replica.tick());
            self.step();
        }
    }

    fn propose(&mut self, command: Bytes) {
        let leader = self.leader().unwrap();
        self.servers[leader].replica.propose(Token(0), Payload::new(command));
        self.pass(5);
        let completion = self.servers[leader].replica.take_completions().pop();
        assert!(matches!(completion, Some(Completion::Applied(..))), "{completion:?}");
    }

    fn set(&mut self, key: u8) {
        let (value, condition) = (&value(key.into()), Condition::None);
        let operation = Operation::Set { key: &[key], value, condition };
        self.propose(Command { session: None, operation }.to_bytes());
    }
}

#[test]
fn a_new_leader_with_damaged_values_hands_over_if_its_quorum_needs_a_snapshot() {
    let disks = Cluster::create_disks();
    let mut cluster = Cluster::start(&disks, [0, 1, 3]);
    cluster.propose(Action::RaiseLevel(FeatureLevel::SUPPORTED).to_bytes(None));
    (0..100).for_each(|key| cluster.set(key));
    drop(cluster);
    for path in value_files(&disks[0]) {
        disks[0].corrupt(&path, |bytes| bytes[20] ^= 1);
    }

    // s3 has missed every write, and only s2 can send it an intact snapshot.
    let mut cluster = Cluster::start(&disks, [0, 1, 2]);
    cluster.pass(2000);
    assert_eq!(cluster.leader(), Some(1));
    cluster.set(100);
    assert!((0..100).all(|key| cluster.servers[2].get(key) == Some(value(key.into()))));
}
