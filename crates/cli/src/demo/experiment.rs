//! The experiments that the shell and the page share, and their grammar.

use crate::failure::Failure;

/// The most steps of one command.
const STEPS_MAX: u32 = 100;

/// A server is named by its ID or as `leader`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Experiment {
    Servers(Action, Vec<String>),
    /// The sides of a partition. The servers that are not named form another side.
    Cut(Vec<Vec<String>>),
    Heal,
    Reset,
    Slow(Switch),
    /// Without names, it applies to all servers.
    Clock(Switch, Vec<String>),
    Freeze(Switch),
    Step(u32),
    TimeOut(Vec<String>),
    Elect(String),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Action {
    Kill,
    Stop,
    Start,
    Restart,
    Pause,
    Resume,
    Lead,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Switch {
    On,
    Off,
}

impl Experiment {
    pub(super) fn parse(words: &[&str]) -> Result<Experiment, Failure> {
        let owned = |names: &[&str]| names.iter().map(|name| (*name).to_owned()).collect();
        let action = words.first().and_then(|command| Action::of(command));
        Ok(match (words, action) {
            ([command], Some(_)) | ([command, _, _, ..], Some(Action::Lead)) => {
                return Err(needs_one_server(command));
            }
            ([_, names @ ..], Some(action)) => Experiment::Servers(action, owned(names)),
            ([".cut", sides @ ..], _) => Experiment::Cut(parse_sides(&sides.join(" "))?),
            ([".heal"], _) => Experiment::Heal,
            ([".reset"], _) => Experiment::Reset,
            ([".slow"] | [".slow", "on"], _) => Experiment::Slow(Switch::On),
            ([".slow", "off"], _) => Experiment::Slow(Switch::Off),
            ([".slow", ..], _) => return Err(Failure::usage("use `.slow on` or `.slow off`")),
            ([".clock", "start", names @ ..], _) => Experiment::Clock(Switch::On, owned(names)),
            ([".clock", "stop", names @ ..], _) => Experiment::Clock(Switch::Off, owned(names)),
            ([".clock", ..], _) => {
                return Err(Failure::usage("use `.clock stop` or `.clock start`")
                    .hint("to affect only some servers, add their IDs: .clock stop s1"));
            }
            ([".freeze"] | [".freeze", "on"], _) => Experiment::Freeze(Switch::On),
            ([".freeze", "off"], _) => Experiment::Freeze(Switch::Off),
            ([".freeze", ..], _) => return Err(Failure::usage("use `.freeze` or `.freeze off`")),
            ([".step", count @ ..], _) => Experiment::Step(parse_steps(count)?),
            ([".elect", name], _) => Experiment::Elect((*name).to_owned()),
            ([command @ ".timeout"] | [command @ ".elect", ..], _) => {
                return Err(needs_one_server(command));
            }
            ([".timeout", names @ ..], _) => Experiment::TimeOut(owned(names)),
            _ => {
                let line = words.join(" ");
                return Err(Failure::usage(format!("invalid command `{}`", line.escape_debug()))
                    .hint("list the commands: .help"));
            }
        })
    }
}

impl Action {
    fn of(command: &str) -> Option<Action> {
        Some(match command {
            ".kill" => Action::Kill,
            ".stop" => Action::Stop,
            ".start" => Action::Start,
            ".restart" => Action::Restart,
            ".pause" => Action::Pause,
            ".resume" => Action::Resume,
            ".lead" => Action::Lead,
            _ => return None,
        })
    }
}

pub(super) fn needs_one_server(command: &str) -> Failure {
    Failure::usage(format!("{command} requires a server ID"))
        .hint(format!("for example: {command} s1"))
}

fn parse_steps(words: &[&str]) -> Result<u32, Failure> {
    let count = match words {
        [] => Some(1),
        [count] => count.parse().ok().filter(|count| (1..=STEPS_MAX).contains(count)),
        _ => None,
    };
    count.ok_or_else(|| {
        Failure::usage(format!(".step takes a number from 1 to {STEPS_MAX}"))
            .hint("for example: .step 2")
    })
}

fn parse_sides(text: &str) -> Result<Vec<Vec<String>>, Failure> {
    let names = |side: &str| -> Vec<String> {
        side.split([' ', ',']).filter(|name| !name.is_empty()).map(str::to_owned).collect()
    };
    let sides: Vec<_> = text.split('|').map(names).collect();
    if sides.iter().any(Vec::is_empty) {
        return Err(Failure::usage("each side of a partition needs a server")
            .hint("for example: .cut s1 | s2 s3"));
    }
    Ok(sides)
}

/// Adds the side of the servers that are not named, and checks that the result is a partition.
pub(super) fn complete_sides<'a>(
    mut sides: Vec<Vec<String>>,
    all: impl Iterator<Item = &'a str>,
) -> Result<Vec<Vec<String>>, Failure> {
    let (named, mut rest) = (sides.concat(), Vec::new());
    for id in all {
        match named.iter().filter(|it| *it == id).count() {
            0 => rest.push(id.to_owned()),
            1 => {}
            _ => return Err(Failure::usage(format!("{id} is named more than once"))),
        }
    }
    sides.extend(Some(rest).filter(|rest| !rest.is_empty()));
    if sides.len() < 2 {
        return Err(Failure::usage("a partition needs at least two sides")
            .hint("separate them with `|`, for example: .cut s1 | s2 s3"));
    }
    Ok(sides)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn sides(line: &str) -> Result<String, String> {
        let words: Vec<&str> = line.split(' ').collect();
        let sides = Experiment::parse(&words).and_then(|experiment| match experiment {
            Experiment::Cut(sides) => complete_sides(sides, ["s1", "s2", "s3"].into_iter()),
            other => panic!("{other:?}"),
        });
        let sides = sides.map_err(|failure| failure.to_string())?;
        Ok(sides.iter().map(|side| side.join(" ")).collect::<Vec<_>>().join(" | "))
    }

    #[test]
    fn a_partition_is_completed_or_rejected() {
        for line in [".cut s1 | s2 s3", ".cut s1|s2,s3", ".cut s1"] {
            assert_eq!(sides(line).unwrap(), "s1 | s2 s3");
        }
        assert_eq!(sides(".cut s1 | s3").unwrap(), "s1 | s3 | s2");
        for (line, error) in [
            (".cut", "needs a server"),
            (".cut s1 |", "needs a server"),
            (".cut s1 | s1 s2", "s1 is named more than once"),
            (".cut s1 s2 s3", "at least two sides"),
        ] {
            assert!(sides(line).unwrap_err().contains(error), "{line}");
        }
    }

    proptest! {
        #[test]
        fn an_accepted_partition_has_each_server_once(text in "(s1|s2|s3|[ ,|]){0,12}") {
            if let Ok(sides) = sides(&format!(".cut {text}")) {
                for id in ["s1", "s2", "s3"] {
                    prop_assert_eq!(sides.split(' ').filter(|it| *it == id).count(), 1);
                }
            }
        }
    }
}
