//! `cert`: creates a CA and issues certificates for servers and clients. It needs no server.

mod authority;
mod subject;

use std::fs;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::time::Duration;

use kvstore::clock;
use kvstore::config::{CONFIG_FILE, Config, Source};
use serde_json::{Value, json};

use crate::args::{CertCommand, CertFileArgs, Global, IssueArgs};
use crate::failure::Failure;
use crate::output::{self, Answer, Format, utc_minute};
use crate::quote::quoted;
use crate::staged_file::{StagedFile, directory_of};
use authority::{Authority, Issued};
use subject::{CA, ROOT, Subject, server_file_prefix};

const DAY: Duration = Duration::from_hours(24);
/// The minimum validity of a new CA.
const CA_DAYS: u32 = 3650;

/// `kvctl cert`.
pub(crate) fn run(global: &Global, command: CertCommand) -> Result<(), Failure> {
    let config = global.configuration()?;
    match command {
        CertCommand::Init(args) => init(global, &config, &args),
        CertCommand::Issue(args) => issue(global, &config, &args),
    }
}

fn init(global: &Global, config: &Config, args: &CertFileArgs) -> Result<(), Failure> {
    let directory = directory(config, args);
    let servers = config.servers.iter().map(|server| Subject::server(config, &server.id, &[]));
    let subjects = servers.chain([Subject::client(config, ROOT)]).collect::<Result<Vec<_>, _>>()?;
    let (authority, ca) = Authority::create(DAY * args.days.max(CA_DAYS))?;
    let mut pairs = vec![Pair::new(&directory, CA, Vec::new(), ca)];
    for subject in subjects {
        let issued = authority.issue(&subject, DAY * args.days)?;
        pairs.push(Pair::new(&directory, &subject.file_stem, subject.hosts, issued));
    }
    if let Some(path) = first_existing(&pairs).filter(|_| !args.force) {
        return Err(already_exists(path)
            .hint("to add or renew one certificate, see: kvctl help cert issue")
            .hint("to replace the CA and all certificates, add --force"));
    }
    fs::create_dir_all(&directory).map_err(|error| Failure::file("create", &directory, &error))?;
    let table = tls_table(config, &directory)?;
    write(&pairs, args)?;
    pairs.iter().for_each(|pair| note(global, &pair.summary()));
    let next = match &config.source {
        Source::File(path) => format!("add this table to {}", path.display()),
        Source::Default => format!("add this table to {CONFIG_FILE} (see: kvctl help config)"),
    };
    note(global, &format!("{next}; a server needs only ca.crt and its own two files"));
    output::print_stdout(&Initialized { pairs, table }, global.output)
}

fn issue(global: &Global, config: &Config, args: &IssueArgs) -> Result<(), Failure> {
    let subject = match &args.server {
        Some(id) => Subject::server(config, id, &args.host)?,
        None => Subject::client(config, args.client.as_deref().unwrap_or_default())?,
    };
    let directory = directory(config, &args.files);
    let [ca_certificate, ca_key] = paths(&directory, CA);
    if matches!(ca_certificate.try_exists(), Ok(false)) {
        return Err(Failure::usage(format!("there is no CA in {}", directory.display()))
            .hint("name the directory of ca.crt and ca.key with --dir")
            .hint(format!("to create a CA, run: kvctl cert init --dir {}", quoted(&directory))));
    }
    let validity = DAY * args.files.days;
    let wanted = clock::now() + validity;
    let issued = Authority::load(&ca_certificate, &ca_key)?.issue(&subject, validity)?;
    let pairs = [Pair::new(&directory, &subject.file_stem, subject.hosts, issued)];
    if let Some(path) = first_existing(&pairs).filter(|_| !args.files.force) {
        return Err(
            already_exists(path).hint("to replace the certificate and its key, add --force")
        );
    }
    write(&pairs, &args.files)?;
    let [pair] = pairs;
    if pair.issued.expires < wanted {
        note(global, "the validity was shortened, because the CA expires earlier");
    }
    if global.quiet && global.output == Format::Text {
        return Ok(());
    }
    output::print_stdout(&pair, global.output)
}

/// A certificate and its key, with their paths.
struct Pair {
    paths: [PathBuf; 2],
    hosts: Vec<String>,
    issued: Issued,
}

impl Pair {
    fn new(directory: &Path, stem: &str, hosts: Vec<String>, issued: Issued) -> Pair {
        Pair { paths: paths(directory, stem), hosts, issued }
    }

    fn summary(&self) -> String {
        let [certificate, key] = self.paths.each_ref().map(|path| path.display());
        let hosts = match self.hosts.is_empty() {
            true => String::new(),
            false => format!(" for {}", self.hosts.join(", ")),
        };
        let expires = utc_minute(self.issued.expires);
        format!("wrote {certificate} and {key}, valid{hosts} until {expires} UTC")
    }
}

impl Answer for Pair {
    fn text(&self, out: &mut dyn Write) -> io::Result<()> {
        writeln!(out, "{}", self.summary())
    }

    fn json(&self) -> Value {
        let [cert, key] = self.paths.each_ref().map(|path| path.to_string_lossy());
        let expires = format!("{}:00Z", utc_minute(self.issued.expires));
        json!({ "cert": cert, "key": key, "hosts": self.hosts, "expires": expires })
    }
}

/// The result of `cert init`.
struct Initialized {
    pairs: Vec<Pair>,
    table: String,
}

impl Answer for Initialized {
    /// The empty line allows appending the table to a file that does not end with a newline.
    fn text(&self, out: &mut dyn Write) -> io::Result<()> {
        write!(out, "\n{}", self.table)
    }

    fn json(&self) -> Value {
        let certificates: Vec<Value> = self.pairs.iter().map(Pair::json).collect();
        json!({ "certificates": certificates, "config": self.table })
    }
}

/// The paths of a certificate and of its key.
fn paths(directory: &Path, stem: &str) -> [PathBuf; 2] {
    ["crt", "key"].map(|extension| directory.join(format!("{stem}.{extension}")))
}

fn directory(config: &Config, args: &CertFileArgs) -> PathBuf {
    args.dir.clone().unwrap_or_else(|| config_file(config).with_file_name("certs"))
}

fn config_file(config: &Config) -> &Path {
    match &config.source {
        Source::File(path) => path,
        Source::Default => Path::new(CONFIG_FILE),
    }
}

/// The `[tls]` table for the files in `directory`. Its paths are relative if the directory is
/// below that of the configuration file.
fn tls_table(config: &Config, directory: &Path) -> Result<String, Failure> {
    let absolute = |path| fs::canonicalize(path).map_err(|it| Failure::file("find", path, &it));
    let (base, directory) = (absolute(directory_of(config_file(config)))?, absolute(directory)?);
    let directory = directory.strip_prefix(&base).unwrap_or(&directory);
    // A JSON string is also a TOML string.
    let quoted = |stem: &str| paths(directory, stem).map(|path| json!(path.to_string_lossy()));
    let [cert, key] = quoted(&format!("{}{{id}}", server_file_prefix(config)));
    let ([ca, _], [root_cert, root_key]) = (quoted(CA), quoted(ROOT));
    Ok(format!(
        "[tls]\ncert = {cert}\nkey = {key}\nca = {ca}\nclient_ca = {ca}\n\n\
         [tls.client]\ncert = {root_cert}\nkey = {root_key}\n"
    ))
}

fn first_existing(pairs: &[Pair]) -> Option<&PathBuf> {
    pairs.iter().flat_map(|pair| &pair.paths).find(|path| path.symlink_metadata().is_ok())
}

fn already_exists(path: &Path) -> Failure {
    Failure::usage(format!("{} already exists; nothing was written", path.display()))
}

/// Writes all files before it renames the first, so that a full disk changes nothing.
fn write(pairs: &[Pair], args: &CertFileArgs) -> Result<(), Failure> {
    let mut staged = Vec::new();
    for Pair { paths: [certificate, key], issued, .. } in pairs {
        for (path, content, mode) in
            [(key, &issued.key, 0o600), (certificate, &issued.certificate, 0o644)]
        {
            let failed = |error| Failure::file("write", path, &error);
            let file = StagedFile::new(path, content.as_bytes(), mode).map_err(failed)?;
            // A server must still be able to read its key after root has renewed it.
            if let Ok(previous) = fs::metadata(path) {
                file.own_like(&previous).map_err(failed)?;
            }
            staged.push((path, file));
        }
    }
    staged.into_iter().try_for_each(|(path, file)| {
        let renamed = if args.force { file.replace() } else { file.create() };
        renamed.map_err(|error| Failure::file("write", path, &error))
    })
}

fn note(global: &Global, text: &str) {
    if !global.quiet && !global.output.is_json() {
        // If stderr is gone, the user cannot be told.
        let _ = writeln!(anstream::stderr(), "kvctl: {text}");
    }
}
