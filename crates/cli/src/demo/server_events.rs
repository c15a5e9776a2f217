//! What a demo's servers do, told side by side while it happens: above the prompt on a terminal, on
//! stderr otherwise. Each line begins with the seconds since the demo did.

use std::io::{BufRead, BufReader, Read, Write};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread;
use std::time::{SystemTime, UNIX_EPOCH};

use serde_json::Value;

use crate::shell::PrintAbove;

/// Prints what the servers tell. Clones print to the same place.
#[derive(Clone)]
pub(crate) struct ServerEvents {
    above: Arc<Mutex<Option<PrintAbove>>>,
    /// When the demo began, in milliseconds of Unix time, as servers count.
    begun_ms: u64,
}

impl ServerEvents {
    /// Nothing is told yet.
    pub(crate) fn begin() -> ServerEvents {
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        let begun_ms = u64::try_from(now.as_millis()).unwrap_or(0);
        ServerEvents { above: Arc::default(), begun_ms }
    }

    /// From here on stories appear above the prompt.
    pub(crate) fn print_above(&self, above: Option<PrintAbove>) {
        *self.above.lock().unwrap_or_else(PoisonError::into_inner) = above;
    }

    /// Tells the story of a server until it ends.
    pub(crate) fn follow(&self, id: &str, stream: impl Read + Send + 'static) {
        let (server_events, id) = (self.clone(), id.to_owned());
        thread::spawn(move || {
            let lines = BufReader::new(stream).lines().map_while(Result::ok);
            for line in lines.filter(|line| !is_about_upgrades(line)) {
                server_events.tell(&for_people(&id, &line, server_events.begun_ms));
            }
        });
    }

    fn tell(&self, line: &str) {
        let mut above = self.above.lock().unwrap_or_else(PoisonError::into_inner);
        match above.as_mut() {
            Some(print) => print(format!("{line}\n")),
            // If stderr is gone, the user cannot be told.
            None => drop(writeln!(anstream::stderr(), "{line}")),
        }
    }
}

/// All servers of a demo run one program, so its feature level is no news.
fn is_about_upgrades(line: &str) -> bool {
    let event: Value = serde_json::from_str(line).unwrap_or_default();
    event.get("event").is_some_and(|name| name == "feature-level")
}

/// A line of a server's story as people read it. Anything else that a server prints, such as the
/// error that ends it, is passed on as it is.
fn for_people(id: &str, line: &str, begun_ms: u64) -> String {
    let event: Value = serde_json::from_str(line).unwrap_or_default();
    let field = |name| event.get(name);
    let (time, story) = (field("time_ms").and_then(Value::as_u64), field("story"));
    match (time, story.and_then(Value::as_str)) {
        (Some(time_ms), Some(story)) => {
            let since_ms = time_ms.saturating_sub(begun_ms);
            format!("{:>4}.{:03} {id} {story}", since_ms / 1000, since_ms % 1000)
        }
        _ => format!("{id} {line}"),
    }
}

#[cfg(test)]
mod tests {
    use super::for_people;

    #[test]
    fn a_story_is_told_in_words_with_its_time_and_an_error_as_it_is() {
        let event =
            r#"{"time_ms":13045,"server":"s1","event":"leader","story":"LEADER   of term 7"}"#;
        assert_eq!(for_people("s1", event, 1000), "  12.045 s1 LEADER   of term 7");
        assert_eq!(
            for_people("s1", event, 14_000),
            "   0.000 s1 LEADER   of term 7",
            "a clock set back"
        );
        assert_eq!(for_people("s2", "kvctl: address in use", 0), "s2 kvctl: address in use");
    }
}
