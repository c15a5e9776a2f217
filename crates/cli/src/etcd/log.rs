//! Translates the flags for the log.

use std::fs::OpenOptions;
use std::io::{self, IsTerminal, Write};
use std::path::Path;

use super::log_rotation::{RotatingFile, Rotation};
use super::settings::Settings;
use crate::args::{LogFormat, LogLevel};
use crate::commands::serve::LogOutput;
use crate::failure::Failure;

pub(super) fn level(settings: &Settings) -> Result<LogLevel, Failure> {
    match settings.text("log-level").map(str::to_ascii_lowercase).as_deref() {
        None | Some("debug" | "info") => Ok(LogLevel::Info),
        Some("warn" | "warning") => Ok(LogLevel::Warn),
        Some("error" | "dpanic" | "panic" | "fatal") => Ok(LogLevel::Error),
        Some(other) => Err(settings
            .error("log-level", format!("invalid value {other:?}"))
            .hint("use debug, info, warn, error, panic or fatal")),
    }
}

pub(super) fn format(settings: &Settings) -> Result<Option<LogFormat>, Failure> {
    match settings.text("log-format") {
        None => Ok(None),
        Some("json") => Ok(Some(LogFormat::Json)),
        Some("console") => Ok(Some(LogFormat::Text)),
        Some(other) => Err(settings
            .error("log-format", format!("invalid value {other:?}"))
            .hint("use json or console")),
    }
}

fn rotation(settings: &Settings) -> Result<Option<Rotation>, Failure> {
    const FLAG: &str = "log-rotation-config-json";
    let parse = || Rotation::parse(settings.text(FLAG).unwrap_or("{}"));
    settings.is_set("enable-log-rotation").then(parse).transpose().map_err(|problem| {
        settings.error(FLAG, problem).hint(r#"use JSON such as {"maxsize": 100, "maxbackups": 5}"#)
    })
}

/// Opens the targets of `--log-outputs`.
pub(super) fn output(settings: &Settings) -> Result<LogOutput, Failure> {
    let flag = if settings.is_set("log-output") { "log-output" } else { "log-outputs" };
    // systemd passes a unit's standard error to the journal.
    let targets = settings.list(flag).into_iter().map(|target| match target {
        "default" | "systemd/journal" | "/dev/stderr" => "stderr",
        "/dev/stdout" => "stdout",
        target => target.strip_prefix("file://").unwrap_or(target),
    });
    let mut targets: Vec<&str> = targets.collect();
    targets.sort_unstable();
    targets.dedup();
    let is_terminal = match targets.as_slice() {
        [] | ["stderr"] => return Ok(LogOutput { is_etcd: true, ..LogOutput::stderr() }),
        ["stdout"] => io::stdout().is_terminal(),
        _ => false,
    };
    let rotation = rotation(settings)?;
    let open_file = |path: &Path| -> io::Result<Box<dyn Write + Send>> {
        Ok(match rotation {
            Some(rotation) => Box::new(RotatingFile::open(path, rotation)?),
            None => Box::new(OpenOptions::new().append(true).create(true).open(path)?),
        })
    };
    let open = |target| -> Result<Box<dyn Write + Send>, Failure> {
        match target {
            "stderr" => Ok(Box::new(io::stderr())),
            "stdout" => Ok(Box::new(io::stdout())),
            path => open_file(Path::new(path))
                .map_err(|error| settings.error(flag, format!("cannot open {path:?}: {error}"))),
        }
    };
    let targets = targets.into_iter().map(open).collect::<Result<_, _>>()?;
    Ok(LogOutput { targets, is_terminal, is_etcd: true })
}
