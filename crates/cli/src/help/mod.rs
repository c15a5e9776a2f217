//! `kvctl help`: the overview, the help of each command, and the topics of the manual. None of it
//! needs a server.

mod man;
mod markdown;
mod topics;

use crate::args;
use crate::failure::Failure;
use crate::output::described;
use topics::TOPICS;

pub(crate) use man::write_pages;
pub use topics::set_manual;

/// Topics are wrapped at this width, or at the terminal's if that is narrower.
const WIDTH_MAX: usize = 80;

/// The names of all topics and commands, for completion.
pub(crate) fn names() -> Vec<&'static str> {
    let commands = args::GROUPS.into_iter().flat_map(|(_, names)| names.iter().copied());
    let commands = commands.filter(|name| TOPICS.iter().all(|topic| topic.name != *name));
    TOPICS.iter().map(|topic| topic.name).chain(["topics"]).chain(commands).collect()
}

/// What `kvctl help` prints for these words, which name a topic, a command, or both.
pub(crate) fn explain(words: &[impl AsRef<str>]) -> Result<String, Failure> {
    let words: Vec<&str> = words.iter().map(AsRef::as_ref).collect();
    if words == ["topics"] {
        return Ok(list());
    }
    let topic = TOPICS.iter().find(|topic| words == [topic.name]);
    match (command_help(&words), topic) {
        (Some(help), Some(topic)) => {
            // The command's help ends with a pointer to the topic, which follows here.
            let pointer = format!("Guide: kvctl help {}", topic.name);
            let help = help.trim_end().trim_end_matches(&pointer).trim_end();
            Ok(format!("{help}\n\n{}", topic.render(width())))
        }
        (Some(help), None) => Ok(help),
        (None, Some(topic)) => Ok(topic.render(width())),
        (None, None) => Err(Failure::usage(format!("no help for `{}`", words.join(" ")))
            .hint("list the commands: kvctl help")
            .hint("list the topics: kvctl help topics")),
    }
}

fn command_help(words: &[&str]) -> Option<String> {
    let mut command = args::command();
    command.build();
    let found = words.iter().try_fold(&mut command, |it, word| it.find_subcommand_mut(word))?;
    Some(found.render_long_help().to_string())
}

fn width() -> usize {
    let columns = rustix::termios::tcgetwinsize(std::io::stdout()).map(|size| size.ws_col.into());
    columns.ok().filter(|columns| (1..WIDTH_MAX).contains(columns)).unwrap_or(WIDTH_MAX)
}

/// What `help` prints at the prompt of a shell: the commands that work there.
pub(crate) fn at_prompt() -> String {
    let commands = args::overview(&args::command(), &args::COMMAND_LINE_ONLY);
    format!(
        "{commands}Type `help COMMAND` for details, `help topics` for guides, or `quit` to exit.\n\
         In a demo, `.help` lists the commands that control the servers.\n"
    )
}

fn list() -> String {
    let mut text = "Topics:\n".to_owned();
    for topic in TOPICS {
        text.push_str(&described(&format!("  {:<12} ", topic.name), topic.about));
    }
    text.push_str("\nTo read a topic, run: kvctl help TOPIC\n");
    text
}

#[cfg(test)]
mod tests {
    use super::{explain, names};
    use crate::exit::Exit;

    #[test]
    fn every_name_has_help() {
        for name in names() {
            let text = explain(&[name]).unwrap();
            assert!(text.lines().count() > 2, "the help for {name} is almost empty");
        }
    }

    #[test]
    fn the_topic_on_exit_codes_lists_every_code() {
        // Long meanings are wrapped.
        let text = explain(&["exit-codes"]).unwrap();
        let text = text.split_whitespace().collect::<Vec<_>>().join(" ");
        for exit in Exit::ALL {
            assert!(text.contains(exit.meaning()), "{exit:?} is missing");
        }
    }

    #[test]
    fn a_topic_that_is_named_after_a_command_follows_its_help() {
        for (name, title) in [("txn", "TRANSACTIONS"), ("watch", "WATCHES"), ("lease", "LEASES")] {
            let text = explain(&[name]).unwrap();
            let (help, _) = text.split_once(title).unwrap();
            assert!(help.contains("Usage:") && !help.contains("Guide:"), "{help}");
        }
    }

    #[test]
    fn the_words_of_a_command_lead_to_its_help() {
        let text = explain(&["wal", "verify"]).unwrap();
        assert!(text.contains("kvctl wal verify --data"), "{text}");
        assert!(explain(&["wal", "nothing"]).is_err() && explain(&["topics", "x"]).is_err());
        assert!(explain(&[""; 0]).unwrap().contains("kvctl help topics"));
    }

    #[test]
    fn an_unknown_topic_says_where_to_look() {
        let failure = explain(&["nothing"]).unwrap_err();
        assert_eq!(failure.exit(), Exit::Usage);
        assert!(failure.to_string().contains("kvctl help topics"), "{failure}");
    }
}
