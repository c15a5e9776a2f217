//! The tutorial on the demo's page. Its text is that of the manual, so the two cannot differ.

use std::future::pending;
use std::rc::Rc;
use std::sync::Arc;

use serde_json::{Value, json};

use crate::demo::cluster::DemoCluster;
use crate::demo::console::Capture;
use crate::demo::dot_commands::DemoCommands;
use crate::failure::Failure;
use crate::output::Format;
use crate::shell;

const TUTORIAL: &str = include_str!("../../../../../docs/using/TUTORIAL.md");

pub(super) fn text() -> Value {
    json!({ "markdown": TUTORIAL })
}

/// Runs a line of the tutorial as the shell would. Other lines are refused, because a shell command
/// can write files and start programs. Some steps are meant to fail, so an error is a result too.
pub(super) async fn run(demo: &Rc<DemoCluster>, line: &str) -> Result<Value, Failure> {
    if !TUTORIAL.lines().any(|it| it.strip_prefix("demo> ") == Some(line)) {
        return Err(Failure::usage("this command is not in the tutorial")
            .hint("type it in the demo's shell"));
    }
    demo.timeline.announce("page", line);
    let capture = Arc::new(Capture::new(demo.timeline.clone()));
    let context = demo.context.clone().printing(Format::Text).printing_to(capture.clone());
    let mut commands = DemoCommands(Rc::clone(demo));
    let result = shell::carry_out(&context, line, &mut commands, pending()).await;
    let error = result.err().map(|failure| failure.typed_as(context.invocation()).to_string());
    Ok(json!({ "output": capture.text(), "error": error }))
}
