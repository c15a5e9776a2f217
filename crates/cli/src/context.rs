//! What a command works with: the client, where the servers are, and how to print. A command line
//! has one session; a shell keeps its own for all of its lines.

use std::io::{self, IsTerminal, Write};
use std::os::fd::AsFd;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use kvstore::client::Redirect;
use kvstore::config::{Config, Source, parse_address};
use kvstore::{Client, ClientBuilder, Endpoint, Fence, Revision};
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use serde_json::{Value, json};

use crate::args::{CredentialArgs, Global, variables};
use crate::credentials::Credentials;
use crate::exit::Exit;
use crate::failure::Failure;
use crate::invocation::{Invocation, TypedAt};
use crate::output::{self, Answer, Format};
use crate::stdin::Stdin;

/// Where a server is, and its id where that is known.
pub(crate) type ServerAddress = Endpoint;

/// How much is said beside the data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verbosity {
    /// Data and errors.
    Quiet,
    /// Confirmations and notes as well.
    Normal,
    /// Revisions and times as well.
    Verbose,
}

/// What is asked before something is deleted that was not named key by key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Confirmation {
    /// On a terminal the user is asked.
    Ask,
    /// `--yes` was given.
    AssumeYes,
}

/// Takes the output of commands, so that a demo can order it among its servers' events.
pub(crate) trait Console: Send + Sync {
    /// Shows what would go to stdout.
    fn print(&self, output: &[u8]) -> io::Result<()>;

    /// A write was acknowledged, and the next output says so.
    fn on_acknowledgement(&self);

    /// Whether a note for stderr is shown.
    fn shows_note(&self, text: &str) -> bool;
}

/// Between two looks at something that cannot announce itself.
const LOOK_EVERY: Duration = Duration::from_millis(50);

/// What a command works with.
#[derive(Clone)]
pub(crate) struct CommandContext {
    client: Client,
    credentials: Credentials,
    fences: Vec<Fence>,
    servers: Vec<ServerAddress>,
    /// The configuration file that lists them; `None` where it was not asked.
    file: Option<PathBuf>,
    /// The file that `--config` or the environment names, even if endpoints override it.
    named_file: Option<PathBuf>,
    cluster: Option<String>,
    redirect: Redirect,
    timeout: Duration,
    format: Format,
    verbosity: Verbosity,
    confirmation: Confirmation,
    stdin: Stdin,
    invocation: Invocation,
    console: Option<Arc<dyn Console>>,
}

impl CommandContext {
    /// The session that the global options describe.
    pub(crate) fn new(global: &Global) -> Result<CommandContext, Failure> {
        CommandContext::of(global, known(global)?)
    }

    fn of(global: &Global, known: Known) -> Result<CommandContext, Failure> {
        let Known { servers, cluster, file, credentials } = known;
        let redirect = if global.no_redirect { Redirect::Never } else { Redirect::Follow };
        if global.no_redirect && servers.len() != 1 {
            return Err(Failure::usage("--no-redirect requires exactly one server")
                .hint("specify the server: kvctl -e HOST:PORT --no-redirect ..."));
        }
        let verbosity = match (global.quiet, global.verbose) {
            (true, _) => Verbosity::Quiet,
            (_, true) => Verbosity::Verbose,
            _ => Verbosity::Normal,
        };
        let client =
            connect(credentials.builder(), &servers, cluster.clone(), global.timeout, redirect)?;
        let context = CommandContext {
            client,
            credentials,
            fences: Vec::new(),
            servers,
            file,
            named_file: global.config.clone(),
            cluster,
            redirect,
            timeout: global.timeout,
            format: global.output,
            verbosity,
            confirmation: if global.yes { Confirmation::AssumeYes } else { Confirmation::Ask },
            stdin: Stdin::Free,
            invocation: global.invocation.clone(),
            console: None,
        };
        if let Some(problem) = global.ignored_config_problem() {
            let option = match global.invocation.endpoints.is_empty() {
                true => "KVCTL_ENDPOINTS",
                false => "-e",
            };
            context.warn(&format!("{option} overrides --config, which is not usable: {problem}"));
        }
        Ok(context)
    }

    /// A session with these servers of one cluster, in plaintext and without a login, otherwise as
    /// the global options describe it.
    pub(crate) fn with_servers(
        global: &Global,
        servers: Vec<ServerAddress>,
    ) -> Result<CommandContext, Failure> {
        let addresses = servers.iter().map(|server| server.address.clone()).collect();
        let invocation = Invocation { endpoints: addresses, ..Invocation::default() };
        let endpoints = invocation.endpoints.clone();
        let credentials = Credentials::new(&CredentialArgs::default(), None)?;
        let known = Known { servers, cluster: None, file: None, credentials };
        let global = Global { endpoints, invocation, no_redirect: false, ..global.clone() };
        CommandContext::of(&global, known)
    }

    /// A session for completing a command line: what the environment and the configuration say.
    pub(crate) fn for_completion(patience: Duration) -> Result<CommandContext, Failure> {
        let endpoints = variables::set("KVCTL_ENDPOINTS").unwrap_or_default();
        let endpoints = endpoints.to_string_lossy();
        let endpoints = endpoints.split(',').filter_map(|text| parse_address(text).ok());
        let mut credentials = CredentialArgs::from_variables();
        // Completion must not prompt for a password.
        if credentials.implied_password()?.is_none() {
            credentials.login = None;
        }
        CommandContext::new(&Global {
            credentials,
            endpoints: endpoints.collect(),
            config: variables::set("KVCTL_CONFIG").map(Into::into),
            output: Format::Text,
            timeout: patience,
            no_redirect: false,
            quiet: true,
            verbose: false,
            yes: false,
            invocation: Invocation::default(),
        })
    }

    /// The same session for the lines of a shell, which reads them from standard input.
    pub(crate) fn for_shell(mut self, typed_at: TypedAt) -> CommandContext {
        self.stdin = Stdin::Taken;
        self.invocation.typed_at = typed_at;
        self
    }

    /// How a command is typed that asks the same cluster.
    pub(crate) fn invocation(&self) -> &Invocation {
        &self.invocation
    }

    /// The same session with another format.
    pub(crate) fn printing(mut self, format: Format) -> CommandContext {
        self.format = format;
        self
    }

    /// The same session, whose output goes to `console`.
    pub(crate) fn printing_to(mut self, console: Arc<dyn Console>) -> CommandContext {
        self.console = Some(console);
        self
    }

    /// The same session, whose new clients wait for `timeout`.
    pub(crate) fn waiting_for(mut self, timeout: Duration) -> CommandContext {
        self.timeout = timeout;
        self
    }

    /// The same session, whose requests go to this server and to no other.
    pub(crate) fn pinned_to(&self, server: ServerAddress) -> Result<CommandContext, Failure> {
        let (servers, redirect) = (vec![server], Redirect::Never);
        let client = self.another_client(&servers, redirect)?;
        Ok(CommandContext { client, servers, redirect, ..self.clone() })
    }

    /// The same session for a diagnosis, which must also work while there are two clusters.
    pub(crate) fn inspecting(&self) -> Result<CommandContext, Failure> {
        let (builder, cluster) = (self.credentials.builder().only_inspect(), self.cluster.clone());
        let client = connect(builder, &self.servers, cluster, self.timeout, self.redirect)?;
        Ok(CommandContext { client, ..self.clone() })
    }

    /// The same session, whose writes happen only while these fences hold.
    pub(crate) fn fenced(&self, fences: Vec<Fence>) -> CommandContext {
        let client =
            fences.iter().fold(self.client.clone(), |client, it| client.fenced(it.clone()));
        CommandContext { client, fences, ..self.clone() }
    }

    /// The fences of its writes.
    pub(crate) fn fences(&self) -> &[Fence] {
        &self.fences
    }

    /// The client.
    pub(crate) fn client(&self) -> &Client {
        &self.client
    }

    /// The certificates and the login of the client.
    pub(crate) fn credentials(&self) -> &Credentials {
        &self.credentials
    }

    /// Another client of these servers, with connections of its own.
    pub(crate) fn another_client(
        &self,
        servers: &[ServerAddress],
        redirect: Redirect,
    ) -> Result<Client, Failure> {
        connect(self.credentials.builder(), servers, self.cluster.clone(), self.timeout, redirect)
    }

    /// The servers that were given or configured.
    pub(crate) fn servers(&self) -> &[ServerAddress] {
        &self.servers
    }

    /// The configuration file that lists those servers, if there is one.
    pub(crate) fn file(&self) -> Option<&Path> {
        self.file.as_deref()
    }

    /// The configuration file, also if the servers were named by endpoints.
    pub(crate) fn any_file(&self) -> Option<&Path> {
        self.file().or(self.named_file.as_deref())
    }

    /// The ids of the servers, as far as they are known without asking.
    pub(crate) fn server_ids(&self) -> Vec<String> {
        self.servers.iter().filter_map(|server| server.id.clone()).collect()
    }

    /// Where requests may go that their server does not take.
    pub(crate) fn redirect(&self) -> Redirect {
        self.redirect
    }

    /// How long a command may take.
    pub(crate) fn timeout(&self) -> Duration {
        self.timeout
    }

    /// Looks again and again until there is something, for as long as a command may take.
    pub(crate) async fn until<T>(&self, look: impl AsyncFn() -> Option<T>) -> Option<T> {
        let begun = Instant::now();
        loop {
            if let Some(found) = look().await {
                return Some(found);
            }
            if begun.elapsed() > self.timeout {
                return None;
            }
            tokio::time::sleep(LOOK_EVERY).await;
        }
    }

    /// Whether the user does not want to be asked before something that cannot be undone.
    pub(crate) fn assumes_yes(&self) -> bool {
        self.confirmation == Confirmation::AssumeYes
    }

    /// Whether nothing but data and errors is to be printed.
    pub(crate) fn is_quiet(&self) -> bool {
        self.verbosity == Verbosity::Quiet
    }

    /// How answers are printed.
    pub(crate) fn format(&self) -> Format {
        self.format
    }

    /// Whether standard input is there for values.
    pub(crate) fn stdin(&self) -> Stdin {
        self.stdin
    }
}

/// Printing and asking.
impl CommandContext {
    /// Prints an answer on stdout.
    pub(crate) fn answer(&self, answer: &dyn Answer) -> Result<(), Failure> {
        let Some(console) = &self.console else {
            return output::print_stdout(answer, self.format);
        };
        let mut text = Vec::new();
        output::print(answer, self.format, &mut text)?;
        Ok(console.print(&text)?)
    }

    /// Prints a text on stdout, without formatting it.
    pub(crate) fn print(&self, text: &str) -> Result<(), Failure> {
        if let Some(console) = &self.console {
            return Ok(console.print(text.as_bytes())?);
        }
        let mut stdout = output::stdout();
        stdout.write_all(text.as_bytes())?;
        Ok(stdout.flush()?)
    }

    /// Tells a demo that a write to keys was acknowledged.
    pub(crate) fn on_acknowledgement(&self) {
        self.console.iter().for_each(|console| console.on_acknowledgement());
    }

    /// Prints what a write did, unless the user does not want to hear it. A format other than text
    /// was asked for by a user who does.
    pub(crate) fn confirm(&self, done: &dyn Answer) -> Result<(), Failure> {
        if self.verbosity == Verbosity::Quiet && self.format == Format::Text {
            return Ok(());
        }
        self.answer(done)
    }

    /// The same on stderr, for a command whose data goes to stdout.
    pub(crate) fn confirm_on_stderr(&self, done: &dyn Answer) -> Result<(), Failure> {
        if self.verbosity == Verbosity::Quiet && self.format == Format::Text {
            return Ok(());
        }
        Ok(output::print(done, self.format, &mut output::stderr())?)
    }

    /// Says something beside the data, on stderr.
    pub(crate) fn note(&self, text: &str) {
        let is_shown = self.console.as_ref().is_none_or(|console| console.shows_note(text));
        if is_shown && self.verbosity != Verbosity::Quiet {
            // If stderr is gone, the user cannot be told.
            let _ = writeln!(output::stderr(), "kvctl: {}", self.invocation.typed(text));
        }
    }

    /// Says on stderr what a script must learn too: also with `-q`, and as JSON if errors are.
    /// Commands in the text are not rewritten.
    pub(crate) fn notice(&self, text: &str, json: &Value) {
        // If stderr is gone, the user cannot be told.
        let _ = match self.format.is_json() {
            true => writeln!(output::stderr(), "{json}"),
            false => writeln!(output::stderr(), "kvctl: {text}"),
        };
    }

    /// Reports a probable mistake on stderr, as JSON if errors are. `-q` suppresses it.
    pub(crate) fn warn(&self, text: &str) {
        if !self.is_quiet() {
            self.notice(&format!("warning: {text}"), &json!({ "warning": text }));
        }
    }

    /// Says at which revision an answer holds and how long it took.
    pub(crate) fn trace(&self, revision: Revision, since: Instant) {
        if self.verbosity == Verbosity::Verbose {
            let took_ms = since.elapsed().as_secs_f64() * 1000.0;
            self.note(&format!("revision {revision}, {took_ms:.1} ms"));
        }
    }

    /// Whether the user has not said, and cannot be asked, that all keys are to be deleted: in a
    /// script an empty prefix is more often a variable that was not set.
    pub(crate) fn may_not_delete_all(&self) -> bool {
        self.confirmation == Confirmation::Ask && !self.asks_before_deleting()
    }

    /// Whether the user is to be asked before many keys are deleted.
    pub(crate) fn asks_before_deleting(&self) -> bool {
        self.confirmation == Confirmation::Ask && can_ask()
    }

    /// Asks a question that must be answered with yes for something to be deleted.
    pub(crate) async fn ask(&self, question: &str) -> Result<(), Failure> {
        ask(question, "nothing was deleted").await
    }
}

/// Whether there is a user who can be asked.
pub(crate) fn can_ask() -> bool {
    io::stdin().is_terminal() && io::stderr().is_terminal()
}

/// Asks a question that must be answered with yes for the command to go on; otherwise it ends with
/// what has not happened. While it waits for the answer other things are heard, such as Ctrl-C.
pub(crate) async fn ask(question: &str, otherwise: &str) -> Result<(), Failure> {
    let mut stderr = output::stderr();
    write!(stderr, "{question} [y/N] ")?;
    stderr.flush()?;
    // A terminal has something to read once a line is whole.
    while !has_input(&io::stdin())? {
        tokio::time::sleep(LOOK_EVERY).await;
    }
    let mut line = String::new();
    io::stdin().read_line(&mut line)?;
    match line.trim() {
        "y" | "Y" | "yes" => Ok(()),
        _ => Err(Failure::new(Exit::Interrupted, format!("not confirmed; {otherwise}"))),
    }
}

/// Whether there is something to read, be it that the input has ended.
fn has_input(input: &io::Stdin) -> io::Result<bool> {
    Ok(poll(&mut [PollFd::new(input.as_fd(), PollFlags::POLLIN)], PollTimeout::ZERO)? > 0)
}

impl Global {
    /// What is wrong with a `--config` that was typed, but is not used because there are endpoints.
    fn ignored_config_problem(&self) -> Option<String> {
        let is_ignored = self.invocation.config.is_some() && !self.endpoints.is_empty();
        let path = self.config.as_deref().filter(|_| is_ignored)?;
        // Reading a pipe could block, or consume the command's input.
        if path.exists() && !path.is_file() {
            return Some(format!("{} is not a regular file", path.display()));
        }
        Config::load(path).err().map(|error| error.to_string())
    }

    /// Finds and reads the configuration.
    pub(crate) fn configuration(&self) -> Result<Config, Failure> {
        Config::discover(self.config.as_deref()).map_err(|error| {
            let failure = Failure::from_text(Exit::Usage, &error.to_string());
            match &self.config {
                Some(_) if self.invocation.config.is_none() => {
                    failure.detail("this path comes from the environment variable KVCTL_CONFIG")
                }
                _ => failure,
            }
        })
    }
}

/// What is known of a cluster before any server is asked.
struct Known {
    servers: Vec<ServerAddress>,
    cluster: Option<String>,
    file: Option<PathBuf>,
    credentials: Credentials,
}

fn known(global: &Global) -> Result<Known, Failure> {
    if !global.endpoints.is_empty() {
        let endpoints = global.endpoints.iter();
        let servers = endpoints.map(|address| Endpoint { id: None, address: address.clone() });
        let credentials = Credentials::discover(global)?;
        return Ok(Known { servers: servers.collect(), cluster: None, file: None, credentials });
    }
    let config = global.configuration()?;
    let credentials = Credentials::new(&global.credentials, Some(&config))?;
    // Without a configuration the address is a guess, and so is the cluster behind it.
    let (cluster, file) = match config.source {
        Source::File(path) => (Some(config.cluster), Some(path)),
        Source::Default => (None, None),
    };
    let servers = config.servers.into_iter().map(|server| Endpoint {
        id: file.is_some().then_some(server.id),
        address: server.address,
    });
    Ok(Known { servers: servers.collect(), cluster, file, credentials })
}

fn connect(
    builder: ClientBuilder,
    servers: &[ServerAddress],
    cluster: Option<String>,
    timeout: Duration,
    redirect: Redirect,
) -> Result<Client, Failure> {
    let mut builder = builder.endpoints(servers.iter().cloned()).timeout(timeout);
    if let Some(cluster) = cluster {
        builder = builder.cluster(cluster);
    }
    if redirect == Redirect::Never {
        builder = builder.no_redirect();
    }
    Ok(builder.build()?)
}
