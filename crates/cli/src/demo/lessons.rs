//! Explanations that a demo gives once, when its servers first show the behavior.

use serde_json::Value;

use super::network::Faults;

const PRE_VOTE: &str = "A pre-vote only asks \"would you vote for me?\". It starts no term and \
    binds no server. Only after a majority has said yes does the server start a new term and \
    request votes. A vote is binding: each server gives one per term, and writes it to disk first.";

#[derive(Default)]
pub(super) struct Lessons {
    has_explained_pre_votes: bool,
    has_explained_minority: bool,
}

impl Lessons {
    /// Returns the explanation that is due after a server's event.
    pub(super) fn after(&mut self, id: &str, event: &Value, faults: &Faults) -> Option<String> {
        event.get("event").filter(|name| *name == "asks")?;
        let asked = event.get("asked")?.as_array()?;
        let voters = asked.iter().filter_map(Value::as_str).chain([id]);
        let (reached, total) = (faults.reached_by(id, voters), asked.len() + 1);
        let majority = total / 2 + 1;
        if reached >= majority {
            let is_due = !std::mem::replace(&mut self.has_explained_pre_votes, true);
            return is_due.then(|| PRE_VOTE.to_owned());
        }
        (!std::mem::replace(&mut self.has_explained_minority, true)).then(|| {
            format!(
                "{id} reaches {reached} of {total} servers, counting itself, and needs {majority} \
                 votes, so it cannot become leader. It cannot tell whether the others have crashed \
                 or are only unreachable. If a minority could elect a leader, so could the other \
                 side, and two leaders would commit conflicting writes. Any two majorities share \
                 a server, which votes only once in a term."
            )
        })
    }
}
