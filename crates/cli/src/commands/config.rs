//! `config check` and `config show`.

use std::io::{self, Write};
use std::path::{Path, PathBuf};

use kvstore::config::{CONFIG_FILE, Config, ConfigError, Setting, Source};
use kvstore::server::{ServeError, check_config};
use serde_json::{Value, json};

use crate::args::{ConfigCommand, Global, variables};
use crate::exit::Exit;
use crate::failure::Failure;
use crate::output::{self, Answer, Format, Table};

/// The environment variables that override a key of the file, or add a setting of clients.
/// `KVCTL_PASSWORD` is never shown.
const VARIABLES: [(&str, &str); 8] = [
    ("KVCTL_DATA", "node.data"),
    ("KVCTL_IO_THREADS", "node.io_threads"),
    ("KVCTL_CERT", "tls.client.cert"),
    ("KVCTL_CERT_KEY", "tls.client.key"),
    ("KVCTL_CACERT", "client.cacert"),
    ("KVCTL_ENDPOINTS", "client.endpoints"),
    ("KVCTL_TIMEOUT", "client.timeout"),
    ("KVCTL_USER", "client.user"),
];

/// `kvctl config`.
pub(crate) fn run(global: &Global, command: ConfigCommand) -> Result<(), Failure> {
    let answer: &dyn Answer = match command {
        ConfigCommand::Check { file, id } => {
            let checked = check(file.as_deref().or(global.config.as_deref()), id.as_deref())?;
            if !global.output.is_json() {
                let mut stderr = io::stderr().lock();
                checked.warnings.iter().try_for_each(|it| writeln!(stderr, "warning: {it}"))?;
            }
            if global.quiet && global.output == Format::Text {
                return Ok(());
            }
            &{ checked }
        }
        ConfigCommand::Show { file, id, .. } => {
            let config = Config::discover(file.as_deref().or(global.config.as_deref()));
            &show(&config.map_err(|error| invalid(&error))?, id.as_deref())?
        }
    };
    output::print_stdout(answer, global.output)
}

struct Checked {
    file: PathBuf,
    cluster: String,
    servers: Vec<String>,
    warnings: Vec<String>,
    omits_certificates: bool,
}

fn check(file: Option<&Path>, id: Option<&str>) -> Result<Checked, Failure> {
    let config = Config::discover(file).map_err(|error| invalid(&error))?;
    let Source::File(file) = config.source.clone() else {
        let failure = Failure::usage(format!("there is no {CONFIG_FILE} in this directory"));
        return Err(failure.hint("name the file: kvctl config check FILE"));
    };
    let warnings = check_config(&config, id).map_err(|error| match error {
        ServeError::Config(error) => invalid(&error),
        error => error.into(),
    })?;
    let omits_certificates = config.tls.is_some() && id.is_none();
    let servers = config.servers.into_iter().map(|server| server.id).collect();
    Ok(Checked { file, cluster: config.cluster, servers, warnings, omits_certificates })
}

fn invalid(error: &ConfigError) -> Failure {
    match error {
        ConfigError::Invalid { place, .. } | ConfigError::TlsFile { place, .. } => {
            Failure::from_text(Exit::Usage, &error.to_string())
                .field("file", place.path.to_string_lossy())
                .field("line", place.line)
        }
        ConfigError::Unreadable { path, source } => {
            Failure::usage(format!("cannot read {}: {source}", path.display()))
                .hint("give the path of the configuration file as an argument")
        }
        ConfigError::UnknownServer { .. } => Failure::from_text(Exit::Usage, &error.to_string()),
    }
}

impl Answer for Checked {
    fn text(&self, out: &mut dyn Write) -> io::Result<()> {
        let (file, servers) = (self.file.display(), self.servers.join(", "));
        let note = if self.omits_certificates { " (--id checks certificates)" } else { "" };
        writeln!(out, "{file} is valid: cluster {} with {servers}{note}", self.cluster)
    }

    fn json(&self) -> Value {
        let Checked { file, cluster, servers, warnings, .. } = self;
        let file = file.to_string_lossy();
        json!({ "file": file, "cluster": cluster, "servers": servers, "warnings": warnings })
    }
}

struct Shown {
    file: Option<String>,
    rows: Vec<Row>,
}

struct Row {
    name: String,
    value: Option<String>,
    origin: Origin,
}

#[derive(Clone, Copy)]
enum Origin {
    Default,
    Line(u64),
    Variable(&'static str),
}

fn show(config: &Config, id: Option<&str>) -> Result<Shown, Failure> {
    if let Some(id) = id {
        config.server(id).map_err(|error| invalid(&error))?;
    }
    let row = |Setting { name, value, line, .. }| Row {
        name,
        value,
        origin: line.map_or(Origin::Default, Origin::Line),
    };
    let mut rows: Vec<Row> = config.settings(id).into_iter().map(row).collect();
    let file = match &config.source {
        Source::File(file) => Some(file.to_string_lossy().into_owned()),
        Source::Default => None,
    };
    if file.is_none() {
        let is_http =
            |row: &&mut Row| matches!(&*row.name, "server.s1.http" | "server.s1.http_listen");
        for row in rows.iter_mut().filter(is_http) {
            row.value = Some(crate::new_cluster::DEFAULT_HTTP_ADDRESS.to_owned());
        }
    }
    for (variable, name) in VARIABLES {
        let Some(value) = variables::set(variable) else { continue };
        let mut value = value.to_string_lossy().into_owned();
        // The name of a user can be followed by a password.
        if let Some(colon) = value.find(':').filter(|_| variable == "KVCTL_USER") {
            value.truncate(colon);
        }
        let (value, origin) = (Some(value), Origin::Variable(variable));
        let row = Row { name: name.to_owned(), value, origin };
        match rows.iter_mut().find(|row| row.name == name) {
            Some(overridden) => *overridden = row,
            None => rows.push(row),
        }
    }
    Ok(Shown { file, rows })
}

impl Answer for Shown {
    fn text(&self, out: &mut dyn Write) -> io::Result<()> {
        let file = self.file.as_deref().unwrap_or("none");
        writeln!(out, "file: {}", output::visible(file.as_bytes()))?;
        self.table(out)
    }

    fn table(&self, out: &mut dyn Write) -> io::Result<()> {
        let mut table = Table::new(&["setting", "value", "source"]).data(&["value"]);
        for Row { name, value, origin } in &self.rows {
            let value = output::visible(value.as_deref().unwrap_or("-").as_bytes());
            let origin = match origin {
                Origin::Default => "default".to_owned(),
                Origin::Line(line) => format!("line {line}"),
                Origin::Variable(variable) => format!("${variable}"),
            };
            table.row(vec![name.clone(), value.to_string(), origin]);
        }
        writeln!(out, "{table}")
    }

    fn json(&self) -> Value {
        json!({ "file": self.file, "settings": self.json_lines() })
    }

    fn json_lines(&self) -> Vec<Value> {
        let line = |Row { name, value, origin }: &Row| match origin {
            Origin::Default => json!({ "name": name, "value": value, "source": "default" }),
            Origin::Line(line) => {
                json!({ "name": name, "value": value, "source": "file", "line": line })
            }
            Origin::Variable(it) => {
                json!({ "name": name, "value": value, "source": "environment", "variable": it })
            }
        };
        self.rows.iter().map(line).collect()
    }
}
