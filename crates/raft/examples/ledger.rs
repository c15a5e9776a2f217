//! A replicated ledger: three processes that exchange Raft's messages over TCP. Start each in its
//! own terminal, with its own ID and directory:
//!
//! ```text
//! cargo run -p raft --example ledger -- s1 data/s1 \
//!     s1=127.0.0.1:7001 s2=127.0.0.1:7002 s3=127.0.0.1:7003
//! ```
//!
//! Type `deposit t1 ana 100` or `transfer t2 ana bo 30` on the leader, and `balance bo` anywhere. A
//! repeated transaction ID (`t1`) gets the first result, so a retry is safe. Any process may be
//! killed and restarted, but not wiped. The README lists what a production server adds.

use std::collections::BTreeMap;
use std::hash::{BuildHasher, RandomState};
use std::io::{self, BufReader, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::process::ExitCode;
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::thread;
use std::time::{Duration, Instant};

use raft::bootstrap::{Bootstrap, BootstrapStatus, ClusterInfo, NextStep, Progress, ServerAddr};
use raft::node::{Config, Envelope, Incarnation, Index, Member, NodeId, ProposeError, ReadId};
use raft::replica::{Carried, Completion, JobDone, SnapshotEnvelope, Token};
use raft::storage::{DataDir, Identity, LogOptions, RealDisk};
use raft::wire::Packet;
use raft::{BootstrapRunner, Bytes, Driver, Input, Replica, StateMachine, Transport, Undecodable};
use serde::{Deserialize, Serialize};

type Result<T, E = Box<dyn std::error::Error>> = std::result::Result<T, E>;

const USAGE: &str = "usage: ledger ID DIRECTORY ID=IP:PORT...";
const CLUSTER: &str = "ledger";
/// A heartbeat takes 10 ticks, and an election timeout 100 to 200.
const TICK: Duration = Duration::from_millis(5);
const NETWORK_TIMEOUT: Duration = Duration::from_secs(1);
const QUEUE_LENGTH: usize = 1024;

/// Everything that wakes the main loop.
enum Event {
    Packet(Packet),
    Request(String),
    JobDone(JobDone<Ledger>, Duration),
}

/// Two connections to each peer, so that no heartbeat waits behind a snapshot.
struct Network {
    messages: BTreeMap<NodeId, SyncSender<Packet>>,
    snapshots: BTreeMap<NodeId, SyncSender<Packet>>,
}

impl Network {
    fn new(me: NodeId, servers: &[ServerAddr]) -> Result<Network> {
        let connect = |queue_length| -> Result<_> {
            let peers = servers.iter().filter(|server| server.id != me);
            peers.map(|it| Ok((it.id, spawn_sender(it.address.parse()?, queue_length)))).collect()
        };
        Ok(Network { messages: connect(QUEUE_LENGTH)?, snapshots: connect(4)? })
    }

    /// Drops the packet if the peer's queue is full. Raft sends again what is still needed.
    fn send_packet(&self, to: NodeId, packet: Packet) {
        if let Some(queue) = self.messages.get(&to) {
            let _ = queue.try_send(packet);
        }
    }
}

impl Transport for Network {
    fn send(&mut self, envelope: Envelope) {
        self.send_packet(envelope.to.id, Packet::Raft(envelope));
    }

    fn send_snapshot(&mut self, envelope: &SnapshotEnvelope) -> Carried {
        match self.snapshots.get(&envelope.to.id) {
            Some(queue) if queue.try_send(Packet::Snapshot(envelope.clone())).is_ok() => {
                Carried::Taken
            }
            _ => Carried::NotNow,
        }
    }
}

/// Starts a thread that writes packets to one peer, and reconnects after an error.
fn spawn_sender(address: SocketAddr, queue_length: usize) -> SyncSender<Packet> {
    let (queue, packets) = sync_channel::<Packet>(queue_length);
    let connect_and_send = move |first: Packet, rest: &Receiver<Packet>| -> Result<()> {
        let mut stream = TcpStream::connect_timeout(&address, NETWORK_TIMEOUT)?;
        stream.set_nodelay(true)?;
        stream.set_write_timeout(Some(NETWORK_TIMEOUT))?;
        [first].into_iter().chain(rest).try_for_each(|it| Ok(stream.write_all(&it.encode()?)?))
    };
    thread::spawn(move || {
        while let Ok(first) = packets.recv() {
            if connect_and_send(first, &packets).is_err() {
                // The peer is unreachable, and these packets are out of date.
                packets.try_iter().for_each(drop);
            }
        }
    });
    queue
}

/// Starts the threads that turn incoming packets and the lines of stdin into events.
fn spawn_receivers(listener: TcpListener, events: &SyncSender<Event>) {
    let (packets, requests) = (events.clone(), events.clone());
    thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            let packets = packets.clone();
            thread::spawn(move || -> Option<()> {
                let mut stream = BufReader::new(stream);
                loop {
                    let packet = Packet::read_from(&mut stream);
                    let packet = packet.inspect_err(|error| eprintln!("{error}")).ok()??;
                    packets.send(Event::Packet(packet)).ok()?;
                }
            });
        }
    });
    thread::spawn(move || {
        for line in io::stdin().lines() {
            match line {
                Ok(line) => drop(requests.send(Event::Request(line.trim().to_owned()))),
                Err(error) if error.kind() == io::ErrorKind::InvalidData => eprintln!("{error}"),
                Err(_) => return,
            }
        }
    });
}

/// Agrees with the other servers on the first members. Returns at once after a restart.
fn bootstrap(
    data_dir: DataDir,
    servers: Vec<ServerAddr>,
    options: &LogOptions,
    network: &Network,
    events: &Receiver<Event>,
) -> Result<DataDir> {
    let (me, agreed) = (data_dir.identity().member, data_dir.initial_cluster().cloned());
    let mut runner =
        BootstrapRunner::new(Bootstrap::new(me, CLUSTER.into(), servers, agreed), data_dir);
    // The membership never changes, so no unlisted server can know this one.
    runner.end_discovery();
    eprintln!("starting; the first start waits for all servers");
    loop {
        match runner.advance(options)? {
            Progress::Ready => return Ok(runner.into_data_dir()),
            Progress::Waiting(NextStep::Blocked(error)) => return Err(error.into()),
            Progress::Waiting(NextStep::RequestJoin(_)) => {
                return Err("not a member; use the original directory, or delete them all".into());
            }
            _ => {}
        }
        for peer in network.messages.keys() {
            network.send_packet(*peer, Packet::Bootstrap(me, runner.bootstrap_status()));
        }
        thread::sleep(10 * TICK);
        for event in events.try_iter() {
            match event {
                Event::Packet(Packet::Bootstrap(from, status)) => {
                    runner.record_status(from, status)
                }
                Event::Request(request) => println!("{request}: retry: waiting for all servers"),
                _ => {}
            }
        }
    }
}

struct Server {
    data_dir: DataDir,
    driver: Driver<Ledger>,
    network: Network,
    /// The requests in flight, by the number of their token or read ID.
    requests: BTreeMap<u64, String>,
    request_count: u64,
}

impl Server {
    fn run(mut self, sender: &SyncSender<Event>, events: &Receiver<Event>) -> Result<()> {
        let mut timeout = Duration::ZERO;
        loop {
            let ready = events.recv_timeout(timeout).into_iter().chain(events.try_iter());
            let inputs: Vec<_> =
                ready.take(QUEUE_LENGTH).filter_map(|it| self.accept(it)).collect();
            // An error is final: the process exits, and recovers from its disk when restarted.
            timeout = self.driver.poll(inputs, &mut self.network)?;
            while let Some(job) = self.driver.take_job() {
                let (sender, start) = (sender.clone(), Instant::now());
                thread::spawn(move || {
                    drop(sender.send(Event::JobDone(job.run(), start.elapsed())))
                });
            }
            self.driver.take_completions().into_iter().for_each(|it| self.respond(it));
            self.driver.take_events().iter().for_each(|event| eprintln!("{event:?}"));
            self.driver.take_snapshot_events().iter().for_each(|event| eprintln!("{event:?}"));
        }
    }

    fn accept(&mut self, event: Event) -> Option<Input> {
        match event {
            Event::Packet(Packet::Raft(envelope)) => return Some(Input::Message(envelope)),
            Event::Packet(Packet::Snapshot(envelope)) => return Some(Input::Snapshot(envelope)),
            Event::Request(request) if !request.is_empty() => return self.begin(request),
            Event::Packet(Packet::Bootstrap(_, BootstrapStatus::Member(_))) => {}
            Event::Packet(Packet::Bootstrap(from, _)) => self.announce_cluster(from),
            Event::JobDone(done, took) => self.driver.finish_job(done, took),
            _ => {}
        }
        None
    }

    /// Tells a server that is still bootstrapping that the cluster exists.
    fn announce_cluster(&self, to: Member) {
        let Some(initial_cluster) = self.data_dir.initial_cluster().cloned() else { return };
        let cluster = ClusterInfo::of_member(self.driver.replica().node(), initial_cluster);
        let me = self.data_dir.identity().member;
        self.network.send_packet(to.id, Packet::Bootstrap(me, BootstrapStatus::Member(cluster)));
    }

    fn begin(&mut self, request: String) -> Option<Input> {
        self.request_count += 1;
        let input = if request.starts_with("balance ") && request.split_whitespace().count() == 2 {
            Input::Read(ReadId(self.request_count))
        } else if Transaction::parse(&request).is_some() {
            Input::propose(Token(self.request_count), request.clone())
        } else {
            println!("{request}: use deposit ID TO N, transfer ID FROM TO N or balance ACCOUNT");
            return None;
        };
        self.requests.insert(self.request_count, request);
        Some(input)
    }

    fn respond(&mut self, completion: Completion<bool>) {
        let (number, response) = match completion {
            Completion::Applied(token, _, true) => (token.0, "ok".to_owned()),
            Completion::Applied(token, _, false) => (token.0, "declined".to_owned()),
            Completion::Refused(token, ProposeError::TooLarge { .. }) => {
                (token.0, "too long".into())
            }
            Completion::Refused(token, error) => (token.0, format!("retry: {error}")),
            Completion::Unknown(token) => (token.0, "retry: the outcome is unknown".to_owned()),
            Completion::ReadReady(id) => (id.0, self.balance(id).unwrap_or("retry".into())),
            Completion::ReadLost(id, _) | Completion::ReadRefused(id, _) => {
                (id.0, "retry: there is no leader".to_owned())
            }
            _ => return,
        };
        println!("{}: {response}", self.requests.remove(&number).unwrap_or_default());
    }

    fn balance(&self, id: ReadId) -> Option<String> {
        let account = self.requests.get(&id.0)?.strip_prefix("balance ")?.trim();
        Some(self.driver.replica().machine()?.balance(account).to_string())
    }
}

pub(crate) fn serve(arguments: &[String]) -> Result<()> {
    let [id, directory, servers @ ..] = arguments else { return Err(USAGE.into()) };
    let parse = |server: &String| -> Result<ServerAddr> {
        let pair = server.split_once('=').filter(|(_, it)| it.parse::<SocketAddr>().is_ok());
        let (id, address) = pair.ok_or_else(|| format!("{server:?} is not ID=IP:PORT"))?;
        Ok(ServerAddr { id: NodeId::new(id)?, address: address.to_owned() })
    };
    let (id, servers) = (NodeId::new(id)?, servers.iter().map(parse).collect::<Result<Vec<_>>>()?);
    let address = &servers.iter().find(|it| it.id == id).ok_or("ID is not in the list")?.address;
    let listener = TcpListener::bind(address).map_err(|error| format!("{address}: {error}"))?;
    let (sender, events) = sync_channel(QUEUE_LENGTH);
    spawn_receivers(listener, &sender);
    let network = Network::new(id, &servers)?;

    // The incarnation must be random: it distinguishes a wiped directory from the original.
    let random = || RandomState::new().hash_one(());
    let disk = RealDisk::open(directory).map_err(|error| format!("{directory}: {error}"))?;
    let data_dir = DataDir::open(disk, id, CLUSTER, || Incarnation(random()))?;
    let options = LogOptions::with_segment_bytes(1 << 20);
    let data_dir = bootstrap(data_dir, servers, &options, &network, &events)?;

    let &Identity { member, boot, .. } = data_dir.identity();
    let mut config = Config::new(member, boot);
    // These limits are tiny, so that a few hundred transactions compact the log.
    config.snapshot_every_bytes = 16 << 10;
    (config.tail_bytes, config.pinned_bytes_max) = (4 << 10, 16 << 10);
    let replica = Replica::new(config, data_dir.load(&options, Ledger::default)?, random())?;
    let driver = Driver::in_real_time(replica, TICK);
    let server = Server { data_dir, driver, network, requests: BTreeMap::new(), request_count: 0 };
    server.run(&sender, &events)
}

fn main() -> ExitCode {
    let arguments = std::env::args_os().skip(1).map(|it| it.to_string_lossy().into_owned());
    let Err(error) = serve(&arguments.collect::<Vec<_>>()) else { return ExitCode::SUCCESS };
    eprintln!("error: {error}");
    ExitCode::FAILURE
}

// The state machine follows.

/// A command. It is replicated as the text that the user typed.
struct Transaction<'a> {
    id: &'a str,
    /// `None` for a deposit.
    from: Option<&'a str>,
    to: &'a str,
    amount: u32,
}

impl<'a> Transaction<'a> {
    fn parse(text: &'a str) -> Option<Self> {
        let (id, from, to, amount) = match *text.split_whitespace().collect::<Vec<_>>() {
            ["deposit", id, to, amount] => (id, None, to, amount),
            ["transfer", id, from, to, amount] => (id, Some(from), to, amount),
            _ => return None,
        };
        Some(Transaction { id, from, to, amount: amount.parse().ok()? })
    }
}

#[derive(Clone, Default, Serialize, Deserialize)]
struct Ledger {
    balances: BTreeMap<String, u128>,
    /// Whether each transaction succeeded. A retry gets the same result and changes nothing.
    results: BTreeMap<String, bool>,
    applied: Index,
}

impl Ledger {
    fn balance(&self, account: &str) -> u128 {
        self.balances.get(account).copied().unwrap_or(0)
    }

    fn execute(&mut self, transaction: &Transaction<'_>) -> bool {
        let amount = u128::from(transaction.amount);
        if let Some(from) = transaction.from {
            let Some(rest) = self.balance(from).checked_sub(amount) else { return false };
            self.balances.insert(from.to_owned(), rest);
        }
        *self.balances.entry(transaction.to.to_owned()).or_default() += amount;
        true
    }
}

impl StateMachine for Ledger {
    type Reply = bool;
    type Image = Ledger;

    fn apply(&mut self, index: Index, command: &Bytes) -> Result<bool, Undecodable> {
        let transaction = str::from_utf8(command).ok().and_then(Transaction::parse);
        let transaction =
            transaction.ok_or_else(|| Undecodable { index, reason: "not a transaction".into() })?;
        self.applied = index;
        if let Some(result) = self.results.get(transaction.id) {
            return Ok(*result);
        }
        let result = self.execute(&transaction);
        self.results.insert(transaction.id.to_owned(), result);
        Ok(result)
    }

    fn advance(&mut self, index: Index) {
        self.applied = index;
    }

    fn applied(&self) -> Index {
        self.applied
    }

    /// A large state would use a persistent map, which is cheap to clone.
    fn image(&self) -> Ledger {
        self.clone()
    }

    fn write(image: Ledger, out: &mut dyn Write) -> io::Result<()> {
        out.write_all(&postcard::to_vec(&image).map_err(io::Error::other)?)
    }

    fn restore(input: &mut dyn Read) -> io::Result<Ledger> {
        let mut bytes = Vec::new();
        input.read_to_end(&mut bytes)?;
        postcard::from_bytes(&bytes).map_err(|it| io::Error::new(io::ErrorKind::InvalidData, it))
    }
}
