//! Explanations that a demo gives once, when its servers first show the behavior.

use std::collections::BTreeSet;

use serde_json::Value;

use super::network::Faults;

const PRE_VOTE: &str = "A pre-vote only asks \"would you vote for me?\". It starts no term and \
    binds no server. Only after a majority has said yes does the server start a new term and \
    request votes. A vote is binding: each server gives one per term, and writes it to disk first.";

const CRASH: &str = "Raft itself would wait for an election timeout here. But the kernel has \
    closed the leader's connections and refuses new ones, which proves that the process is gone, \
    so this server starts at once. The partitions of this demo give no such sign. Slow motion and \
    frozen time turn this shortcut off.";

const RESTART: &str = "A server keeps its log, its term and its vote on disk, but not its commit \
    index. After a restart it therefore shows its entries as uncommitted, until a leader tells it \
    how far the log is committed. Those that were committed are still committed.";

const ACTIVE_LEADER: &str = "A server that still hears from its leader refuses a pre-vote. The \
    candidate then starts no new term, so the leader has no reason to step down.";

const SPLIT_VOTE: &str = "Each candidate has given its one vote of this term to itself. If none \
    finds a majority, the term ends without a leader. Each has drawn a new random timeout, so one \
    of them is likely to be alone in the next term.";

const EARLIER_TERM: &str = "A leader commits by counting copies only for an entry of its own term. \
    An older entry can be overwritten although a majority has it: a server whose log ends in a \
    later term can still win their votes.";

const UNCONFIRMED_READ: &str = "This leader cannot reach a majority, so it does not respond. The \
    others may have elected a new leader and committed newer writes, which its copy of the data \
    would lack. A majority that still follows it is the only proof that this has not happened.";

#[derive(Default)]
pub(super) struct Lessons {
    given: BTreeSet<&'static str>,
}

impl Lessons {
    /// Returns the explanation that is due after a server's event.
    pub(super) fn after(&mut self, id: &str, event: &Value, faults: &Faults) -> Option<String> {
        let text = |name| event.get(name).and_then(Value::as_str);
        let (name, lesson) = match text("event")? {
            "asks" => after_pre_vote(id, event, faults)?,
            "leader-gone" if !faults.stopped_clocks.contains(id) => ("crash", CRASH.to_owned()),
            "recovered" => ("restart", RESTART.to_owned()),
            "uncommitted" => ("earlier term", EARLIER_TERM.to_owned()),
            "confirmed" if !reaches_majority(id, event, faults)? => {
                ("unconfirmed read", UNCONFIRMED_READ.to_owned())
            }
            "vote" if text("voted_for") == Some(id) => ("split vote", SPLIT_VOTE.to_owned()),
            "vote" if text("leader") == Some(id) => ("active leader", ACTIVE_LEADER.to_owned()),
            _ => return None,
        };
        self.given.insert(name).then_some(lesson)
    }
}

fn reaches_majority(id: &str, event: &Value, faults: &Faults) -> Option<bool> {
    let voters = event.get("voters")?.as_array()?;
    Some(faults.reached_by(id, voters.iter().filter_map(Value::as_str)) > voters.len() / 2)
}

/// Returns the name and the text of an explanation.
fn after_pre_vote(id: &str, event: &Value, faults: &Faults) -> Option<(&'static str, String)> {
    let asked = event.get("asked")?.as_array()?;
    let voters = asked.iter().filter_map(Value::as_str).chain([id]);
    let (reached, total) = (faults.reached_by(id, voters), asked.len() + 1);
    let majority = total / 2 + 1;
    if reached >= majority {
        return Some(("pre-vote", PRE_VOTE.to_owned()));
    }
    let text = format!(
        "{id} reaches {reached} of {total} servers, counting itself, and needs {majority} votes, \
         so it cannot become leader. It cannot tell whether the others have crashed or are only \
         unreachable. If a minority could elect a leader, so could the other side, and two leaders \
         would commit conflicting writes. Any two majorities share a server, which votes only once \
         in a term."
    );
    Some(("minority", text))
}
