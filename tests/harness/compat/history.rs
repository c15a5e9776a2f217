//! What clients of an upgraded cluster asked and were told, and whether that could have happened
//! one at a time.

use std::collections::BTreeMap;

use model::linearizability::{CheckResult, Model, Operation, check};

/// What is asked of one key. No two writes write the same value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Ask {
    /// What is its value?
    Get,
    /// Give it this value.
    Set(String),
    /// Give it the second value if it has the first.
    Swap(String, String),
    /// Remove it.
    Delete,
}

/// What is answered.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Told {
    /// The value, if there is one.
    Value(Option<String>),
    /// It is done.
    Done,
    /// It was not as it had to be: another value, or nothing to delete.
    Failed,
}

/// One key.
struct Key;

impl Model for Key {
    type State = Option<String>;
    type Input = Ask;
    type Output = Told;

    fn initial(&self) -> Option<String> {
        None
    }

    fn apply(&self, state: &mut Option<String>, input: &Ask) -> Told {
        match input {
            Ask::Get => Told::Value(state.clone()),
            Ask::Set(value) => {
                *state = Some(value.clone());
                Told::Done
            }
            Ask::Swap(from, to) if state.as_ref() == Some(from) => {
                *state = Some(to.clone());
                Told::Done
            }
            Ask::Swap(..) => Told::Failed,
            Ask::Delete => state.take().map_or(Told::Failed, |_| Told::Done),
        }
    }
}

/// Operations tried before a search counts as failed.
const STEPS_MAX: u64 = 20_000_000;

/// Operations by key, each with its times in microseconds.
#[derive(Debug, Default)]
pub struct History {
    keys: BTreeMap<String, Vec<Operation<Ask, Told>>>,
}

impl History {
    /// Adds an operation that was called and ended at these times. What it was told is `None` if
    /// nobody knows what became of it. One that is known to have had no effect is not to be added.
    pub fn add(&mut self, key: &str, input: Ask, called: u64, ended: u64, told: Option<Told>) {
        let end = told.map(|told| (ended, told));
        self.keys.entry(key.to_owned()).or_default().push(Operation { call: called, end, input });
    }

    /// Takes in what another client saw.
    pub fn extend(&mut self, other: History) {
        for (key, operations) in other.keys {
            self.keys.entry(key).or_default().extend(operations);
        }
    }

    /// How many operations there are, and on how many keys.
    pub fn size(&self) -> (usize, usize) {
        (self.keys.values().map(Vec::len).sum(), self.keys.len())
    }

    /// Looks for an order in which all of it could have happened.
    ///
    /// # Errors
    /// There is none: a write was lost or done twice, or a read was answered from the past.
    pub fn judge(&self) -> Result<(), String> {
        for (key, operations) in &self.keys {
            match check(&Key, operations, STEPS_MAX) {
                CheckResult::Linearizable(_) => {}
                CheckResult::GivenUp { steps } => {
                    return Err(format!("{key}: no verdict after {steps} steps"));
                }
                CheckResult::Violation(violation) => {
                    let mut around: Vec<_> = operations.iter().enumerate().collect();
                    around.sort_by_key(|(_, operation)| operation.call);
                    let at = around.iter().position(|(at, _)| *at == violation.unexplained);
                    let first = at.unwrap_or(0).saturating_sub(12);
                    let shown = around.iter().skip(first).take(20);
                    let lines = shown.map(|(at, it)| {
                        format!("{at:>5} {} us {:?} .. {:?}", it.call, it.input, it.end)
                    });
                    let lines = lines.collect::<Vec<_>>().join("\n");
                    return Err(format!("{key} is not linearizable: {violation}\n{lines}"));
                }
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::{Ask, History, Told};

    fn history(told_last: &str) -> History {
        let mut history = History::default();
        let value = |value: &str| Some(Told::Value(Some(value.to_owned())));
        history.add("k", Ask::Set("1".to_owned()), 1, 2, Some(Told::Done));
        history.add("k", Ask::Swap("1".to_owned(), "2".to_owned()), 3, 9, None);
        history.add("k", Ask::Get, 4, 5, value("2"));
        history.add("k", Ask::Get, 6, 7, value(told_last));
        history
    }

    #[test]
    fn an_unknown_write_may_have_happened_but_not_be_undone() {
        assert_eq!(history("2").judge(), Ok(()));
        assert!(history("1").judge().is_err_and(|why| why.contains("not linearizable")));
        assert_eq!(history("2").size(), (4, 1));
    }
}
