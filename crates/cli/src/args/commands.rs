//! The arguments of each command, with the example that its help ends with.

use std::ffi::OsString;
use std::path::PathBuf;
use std::time::Duration;

use bytes::Bytes;
use clap::{Args, ValueEnum};
use kvstore::Cursor;
use kvstore::client::RequestId;

use super::completes::Completes;
use super::history::RevisionArgs;
use super::lease::{ExpiryArgs, FenceArgs};
use super::values::{self, ValueSource};

/// `get`: one key, or all of a prefix or a range.
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  kvctl get ana
  kvctl get ana --stale                 # read from any server; may be stale
  kvctl get ana --rev 17                # the value at revision 17
  kvctl get --prefix app/ --keys-only
  kvctl get --range a b --limit 10      # from a (inclusive) to b (exclusive)
  kvctl get --prefix app/ --count
  kvctl get logo -o value > logo.png    # the raw value, without a trailing newline

Reads are linearizable unless --stale is given: a read sees every write that was acknowledged
before the read began. Exits with code 4 if the key does not exist, or code 13 if the revision
has been compacted.

Pagination: if more keys match than --limit allows, a cursor is printed on stderr. Pass it to
`get --cursor` to read the next page from any server. All pages are read at the revision of the
first page, so a cursor works until that revision is compacted. To read all pages in a script:
  page=$(kvctl get --prefix app/ --limit 100 -o json) || exit
  while jq -c '.entries[]' <<<\"$page\"; cursor=$(jq -er .cursor <<<\"$page\"); do
    page=$(kvctl get --cursor \"$cursor\" -o json) || exit
  done")]
pub(crate) struct GetArgs {
    /// Key to read
    #[arg(
        value_parser = values::raw(),
        add = Completes::Keys,
        required_unless_present_any = ["prefix", "range", "cursor"],
        conflicts_with_all = ["prefix", "range", "limit", "keys_only", "count", "reverse"]
    )]
    pub(crate) key: Option<Bytes>,
    /// Select all keys with this prefix
    #[arg(long, value_parser = values::raw(), conflicts_with = "range")]
    pub(crate) prefix: Option<Bytes>,
    /// Select all keys from FROM (inclusive) to TO (exclusive)
    #[arg(long, num_args = 2, value_names = ["FROM", "TO"], value_parser = values::raw())]
    pub(crate) range: Option<Vec<Bytes>>,
    /// Return at most N keys
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    pub(crate) limit: Option<u64>,
    /// Print keys without their values
    #[arg(long)]
    pub(crate) keys_only: bool,
    /// Print only the number of keys
    #[arg(long, conflicts_with_all = ["keys_only", "limit", "reverse"])]
    pub(crate) count: bool,
    /// Return keys in descending order
    #[arg(long)]
    pub(crate) reverse: bool,
    /// When
    #[command(flatten)]
    pub(crate) at: RevisionArgs,
    /// Read the next page, using the cursor from an earlier get with --limit
    #[arg(long, conflicts_with_all = ["key", "prefix", "range", "count", "reverse", "rev"])]
    pub(crate) cursor: Option<Cursor>,
    /// Read the local state of any server; the result may be stale
    #[arg(long)]
    pub(crate) stale: bool,
}

/// `set`.
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  kvctl set d 8
  kvctl set motto 'easy to understand'
  kvctl set logo --file logo.png        # read the value from a file
  date | kvctl set now -                # read the value from standard input
  kvctl set --literal -- \"$k\" \"$v\"      # in a script: any key and any value
  kvctl set job -- @daily               # a value that starts with @ or -
  kvctl get a -o value | kvctl set b -  # an exact copy (plain get appends a newline)
  kvctl set leader me --if-absent
  kvctl set session/ana 1 --ttl 30s     # a key that expires
  kvctl set d 9 --if-rev 17             # only if d was last modified at revision 17

If a condition is not met, nothing is written and the command exits with code 5. If the outcome
of the write is unknown, the command prints a request ID and exits with code 8. Retry with
--request and that ID; the write is applied at most once.

A value that starts with @ is refused, because it is often meant as a file. After --, and with the
spelling `put`, it is refused only if it names a file. With --literal, any value is stored as typed.

Empty standard input is an error, so that a failed command before a pipe erases no value. To
accept it, use --file /dev/stdin in place of -.")]
pub(crate) struct SetArgs {
    /// Key to write
    #[arg(value_parser = values::raw(), add = Completes::Keys)]
    pub(crate) key: Bytes,
    /// Value to store; - reads it from standard input
    #[arg(allow_negative_numbers = true, value_parser = values::unless_at(|_| true))]
    pub(crate) value: ValueSource,
    /// Store the value as typed, even if it is - or starts with @
    #[arg(long)]
    pub(crate) literal: bool,
    // The path is the operand. If it were the value of this option, the single word `--file=PATH`
    // in a script's variable would read a file.
    /// Take the value as the path of a file, and store its content
    #[arg(long, conflicts_with = "literal")]
    pub(crate) file: bool,
    /// Write only if the key does not exist
    #[arg(long, group = "condition")]
    pub(crate) if_absent: bool,
    /// Apply only if the key was last modified at this revision
    #[arg(long, group = "condition", value_name = "N")]
    pub(crate) if_rev: Option<u64>,
    /// Apply only if the key currently has this value
    #[arg(long, group = "condition", value_name = "VALUE", value_parser = values::raw())]
    pub(crate) if_value: Option<Bytes>,
    #[command(flatten)]
    pub(crate) expiry: ExpiryArgs,
    #[command(flatten)]
    pub(crate) fences: FenceArgs,
    /// Retry a write whose outcome is unknown, using the request ID from its error message
    #[arg(long, value_name = "ID")]
    pub(crate) request: Option<RequestId>,
}

/// `del`.
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  kvctl del d
  kvctl del d --if-rev 17
  kvctl del leader --if-value me
  kvctl del --prefix app/ --yes

Exits with code 4 if the key does not exist. With --prefix, the command prompts for confirmation
on a terminal, and exits with code 0 even if no keys match.")]
pub(crate) struct DelArgs {
    /// Key to delete
    #[arg(
        value_parser = values::raw(),
        add = Completes::Keys,
        required_unless_present = "prefix",
        conflicts_with = "prefix"
    )]
    pub(crate) key: Option<Bytes>,
    /// Select all keys with this prefix
    #[arg(long, value_parser = values::raw(), conflicts_with = "if_rev")]
    pub(crate) prefix: Option<Bytes>,
    /// Apply only if the key was last modified at this revision
    #[arg(long, value_name = "N")]
    pub(crate) if_rev: Option<u64>,
    /// Apply only if the key currently has this value
    #[arg(long, value_name = "VALUE", value_parser = values::raw())]
    #[arg(conflicts_with_all = ["prefix", "if_rev"])]
    pub(crate) if_value: Option<Bytes>,
    #[command(flatten)]
    pub(crate) fences: FenceArgs,
    /// Retry a write whose outcome is unknown, using the request ID from its error message
    #[arg(long, value_name = "ID")]
    pub(crate) request: Option<RequestId>,
}

/// `cas`.
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  kvctl cas d 8 9                       # set d to 9 if it is 8; otherwise exit with code 5
  kvctl cas --literal -- \"$k\" \"$old\" \"$new\"   # in a script: any key and any values")]
pub(crate) struct CasArgs {
    /// Key to update
    #[arg(value_parser = values::raw(), add = Completes::Keys)]
    pub(crate) key: Bytes,
    /// Expected current value
    #[arg(value_parser = values::raw(), allow_negative_numbers = true)]
    pub(crate) old: Bytes,
    /// New value; - reads it from standard input
    #[arg(allow_negative_numbers = true, value_name = "NEW")]
    #[arg(value_parser = values::unless_at(|_| true))]
    pub(crate) value: ValueSource,
    /// Store the value as typed, even if it is - or starts with @
    #[arg(long)]
    pub(crate) literal: bool,
    // The path is the operand. If it were the value of this option, the single word `--file=PATH`
    // in a script's variable would read a file.
    /// Take the value as the path of a file, and store its content
    #[arg(long, conflicts_with = "literal")]
    pub(crate) file: bool,
    #[command(flatten)]
    pub(crate) expiry: ExpiryArgs,
    #[command(flatten)]
    pub(crate) fences: FenceArgs,
    /// Retry a write whose outcome is unknown, using the request ID from its error message
    #[arg(long, value_name = "ID")]
    pub(crate) request: Option<RequestId>,
}

/// `txn`.
#[derive(Args, Debug)]
#[command(after_help = include_str!("../help/txn.txt"))]
pub(crate) struct TxnArgs {
    /// File with the transaction as text or JSON, or - for standard input (the default)
    #[arg(value_name = "FILE")]
    pub(crate) file: Option<PathBuf>,
    /// Give the transaction inline instead of in a file
    #[arg(long, conflicts_with = "file")]
    pub(crate) text: Option<String>,
    /// Allow `set KEY --file PATH` in the transaction to read local files
    #[arg(long)]
    pub(crate) read_files: bool,
    #[command(flatten)]
    pub(crate) fences: FenceArgs,
    /// Retry a write whose outcome is unknown, using the request ID from its error message
    #[arg(long, value_name = "ID")]
    pub(crate) request: Option<RequestId>,
}

/// `show`.
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  kvctl show
  kvctl show app/
  kvctl show app/ --search port
  kvctl show app/ --rev 17
  kvctl show -o jsonl > keys.jsonl")]
pub(crate) struct ShowArgs {
    /// Include only keys with this prefix
    #[arg(value_parser = values::raw(), add = Completes::Keys)]
    pub(crate) prefix: Option<Bytes>,
    /// Include only keys that contain TEXT after the prefix; ASCII letters match in either case
    #[arg(long, value_name = "TEXT", value_parser = values::raw())]
    pub(crate) search: Option<Bytes>,
    /// When
    #[command(flatten)]
    pub(crate) at: RevisionArgs,
}

/// `log`.
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  kvctl log s1
  kvctl log s1 --from 100 --limit 10
  kvctl -e 127.0.0.1:10001 log          # the log of the server at this address

Without an ID, the command shows the log of the first reachable server.")]
pub(crate) struct LogArgs {
    /// Server ID
    #[arg(value_name = "ID", add = Completes::Servers)]
    pub(crate) id: Option<String>,
    /// First log index to show
    #[arg(long, value_name = "INDEX", default_value_t = 1)]
    pub(crate) from: u64,
    /// Show at most N entries [default: all]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    pub(crate) limit: Option<u64>,
}

/// `serve`.
#[derive(Args, Debug, Default)]
#[command(after_help = "\
Examples:
  kvctl serve --id s1 --config examples/cluster.toml
  kvctl serve --id s1                   # no configuration file: one server on 127.0.0.1:10000
  kvctl serve --id s5 --join 127.0.0.1:10000 --addr 127.0.0.1:10004

With --join, a server with an empty data directory waits to be added to an existing cluster by
`kvctl member add` or `kvctl member replace`. A server that is already a member starts normally,
so you can leave --join in its command line.

The server logs events to stderr: as text on a terminal, otherwise as one JSON object per line.
See `kvctl help events`. A fatal error is printed last, as text, or as JSON with `-o json`.

Ctrl-C or SIGTERM shuts the server down gracefully; a second signal stops it immediately. For other
signals, see `kvctl help service`. For systemd and containers, see INSTALL.md in the manual.")]
pub(crate) struct ServeArgs {
    /// ID of this server in the configuration
    #[arg(long, value_name = "ID", add = Completes::Servers)]
    pub(crate) id: String,
    /// Data directory [default: node.data in the configuration]
    #[arg(long, value_name = "DIR", env = "KVCTL_DATA", hide_env_values = true)]
    pub(crate) data: Option<PathBuf>,
    /// Addresses of an existing cluster to join, comma-separated or repeated
    #[arg(
        long,
        value_delimiter = ',',
        value_name = "HOST:PORT",
        value_parser = values::listed_address
    )]
    pub(crate) join: Vec<String>,
    /// Address to advertise, with --join [default: this server's address in the configuration]
    #[arg(long, value_name = "HOST:PORT", value_parser = values::address, requires = "join")]
    pub(crate) addr: Option<String>,
    /// Address to listen on if it differs from the advertised address, such as 0.0.0.0:10000 behind
    /// a published container port
    #[arg(long, value_name = "HOST:PORT", value_parser = values::address)]
    pub(crate) listen: Option<String>,
    /// Address for etcd's API and the REST API [default: this server's `http` in the
    /// configuration; 127.0.0.1:2379 for a local server without a configuration file]
    #[arg(long, value_name = "HOST:PORT", value_parser = values::address)]
    pub(crate) http: Option<String>,
    /// Address to listen on if it differs from --http, such as 0.0.0.0:2379
    #[arg(long, value_name = "HOST:PORT", value_parser = values::address, requires = "http")]
    pub(crate) http_listen: Option<String>,
    /// Address that serves only health checks and metrics, without TLS [default: this server's
    /// `metrics_listen` in the configuration]
    #[arg(long, value_name = "HOST:PORT", value_parser = values::address)]
    pub(crate) metrics_listen: Option<String>,
    /// Serve other machines without TLS, or without `client_ca` while auth is disabled
    #[arg(long)]
    pub(crate) insecure: bool,
    /// Threads that serve client connections; 0 serves them on the event loop [default:
    /// node.io_threads in the configuration]
    #[arg(
        long,
        value_name = "N",
        env = "KVCTL_IO_THREADS",
        hide_env_values = true,
        allow_negative_numbers = true,
        value_parser = values::io_threads
    )]
    pub(crate) io_threads: Option<u64>,
    /// Lowest level to log
    #[arg(long, value_name = "LEVEL", value_enum, default_value_t = LogLevel::Info)]
    pub(crate) log_level: LogLevel,
    /// Format of the log [default: text on a terminal, otherwise json]
    #[arg(long, value_name = "FORMAT", value_enum)]
    pub(crate) log_format: Option<LogFormat>,
    /// Exit when the process with this PID exits; it must be the parent process
    #[arg(long, value_name = "PID", hide = true)]
    pub(crate) exit_with: Option<u32>,
}

/// `etcd`. These definitions serve only the help; `crate::etcd` parses the flags.
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  kvctl etcd --name s1 --data-dir /var/lib/etcd
  kvctl etcd --config-file /etc/etcd/etcd.yml
  kvctl etcd --print-config --name s1   # the same settings for `kvctl serve`

kvctl does the same when it is started through a link named `etcd`. It reads ETCD_* variables, and
neither kv.toml nor the global options. `kvctl etcd --help` lists the flags that are honored,
ignored and refused. See ETCD_FLAGS.md and MIGRATION.md in the manual.")]
pub(crate) struct EtcdArgs {
    /// Flags of etcd 3.4 to 3.7
    #[arg(value_name = "FLAGS", allow_hyphen_values = true, trailing_var_arg = true)]
    flags: Vec<OsString>,
}

/// The lowest level that a server logs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub(crate) enum LogLevel {
    #[default]
    Info,
    Warn,
    Error,
}

/// The format of a server's log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum LogFormat {
    Text,
    Json,
}

/// `demo`.
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  kvctl demo
  kvctl demo --nodes 5
  kvctl demo --http 127.0.0.1:8080   # a fixed address, such as for ssh -L
  printf 'set ana 4\\nget ana\\n' | kvctl demo

Each server runs as a separate process and stores its data in a temporary directory. The prompt
accepts every `kvctl shell` command. Type `.help` to list the experiments: crashes, pauses, network
partitions and slow motion. The demo also prints the address of a web page, which shows the cluster
and offers the same experiments. TUTORIAL.md in the manual uses the demo to teach Raft.")]
pub(crate) struct DemoArgs {
    /// Number of servers
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u8).range(1..=9))]
    pub(crate) nodes: u8,
    /// Loopback address of the demo's web page [default: port 8080 of the servers' address]
    #[arg(long, value_name = "HOST:PORT", value_parser = values::address)]
    pub(crate) http: Option<String>,
}

/// What a bench does.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum BenchOperation {
    /// Writes only
    Put,
    /// Linearizable reads only
    Get,
    /// Half reads, half writes
    Mixed,
    /// Only delete the keys of an earlier run with the same --keys
    Clean,
}

/// Which server a bench sends to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum BenchTarget {
    /// The leader
    Leader,
    /// A follower
    Follower,
    /// Any server, chosen by the client
    Any,
}

/// `bench`.
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  kvctl bench put --clients 64 --duration 10s
  kvctl bench get --clients 256 --connections 4 --to follower
  kvctl bench put --rate 5000 -o json
  kvctl bench mixed --clean             # delete the keys afterwards

Without --rate, each client sends its next request when it receives a response (closed loop).
With --rate, requests are sent at a fixed rate (open loop), and latency is measured from the time
at which each request was scheduled.

The benchmark writes the keys bench/0000000000, bench/0000000001 and so on, and leaves them there
unless --clean is given. The last line on stderr is the command that deletes them.")]
pub(crate) struct BenchArgs {
    /// Workload to run
    #[arg(value_name = "OPERATION", value_enum)]
    pub(crate) operation: BenchOperation,
    /// Number of concurrent clients
    #[arg(long, value_name = "N", default_value_t = 64,
          value_parser = clap::value_parser!(u32).range(1..=100_000))]
    pub(crate) clients: u32,
    /// Number of connections shared by the clients [default: one per client, at most 64]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=10_000))]
    pub(crate) connections: Option<u32>,
    /// Number of requests that each client keeps in flight
    #[arg(long, value_name = "N", default_value_t = 1,
          value_parser = clap::value_parser!(u32).range(1..=10_000))]
    pub(crate) pipeline: u32,
    /// Number of random bytes in each value
    #[arg(long, value_name = "BYTES", default_value_t = 100,
          value_parser = clap::value_parser!(u32).range(0..=1_572_864))]
    pub(crate) value_size: u32,
    /// Number of distinct keys
    #[arg(long, value_name = "N", default_value_t = 100_000,
          value_parser = clap::value_parser!(u64).range(1..))]
    pub(crate) keys: u64,
    /// How long to send requests
    #[arg(long, default_value = "10s", value_parser = values::duration)]
    pub(crate) duration: Duration,
    /// Send N requests per second without waiting for responses
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..=10_000_000))]
    pub(crate) rate: Option<u64>,
    /// Server to send requests to
    #[arg(long, value_name = "WHERE", value_enum, default_value = "any")]
    pub(crate) to: BenchTarget,
    /// Delete the benchmark's keys afterwards
    #[arg(long)]
    pub(crate) clean: bool,
}

/// `help`.
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  kvctl help
  kvctl help set
  kvctl help wal verify
  kvctl help exit-codes")]
pub(crate) struct HelpArgs {
    /// Command or topic name; `topics` lists the topics
    #[arg(value_name = "COMMAND|TOPIC", add = Completes::Topics)]
    pub(crate) topic: Vec<String>,
}

/// `completions`.
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  source <(kvctl completions bash)
  kvctl completions fish > ~/.config/fish/completions/kvctl.fish

The script calls kvctl, so it also completes keys and server IDs. Bash and PowerShell get only
the names that need no quotes.")]
pub(crate) struct CompletionsArgs {
    /// Shell to generate the script for
    #[arg(value_name = "SHELL", value_parser = ["bash", "zsh", "fish", "elvish", "powershell"])]
    pub(crate) shell: String,
}

/// `man`.
#[derive(Args, Debug)]
#[command(after_help = "\
Example:
  kvctl man ~/.local/share/man/man1

Writes kvctl.1 and a page for each command, such as kvctl-member-add.1.")]
pub(crate) struct ManArgs {
    /// Directory for the pages, which is created if it does not exist
    #[arg(value_name = "DIR")]
    pub(crate) directory: PathBuf,
}
