//! `elect --observe`: a line for each leader.

use std::io::{self, Write};

use bytes::Bytes;
use kvstore::{Error, KeyValue};
use serde_json::{Map, Value, json};

use crate::context::CommandContext;
use crate::failure::Failure;
use crate::key_output::{self, Shown};
use crate::output::{Answer, Format, visible};
use crate::signals::Signals;

pub(super) async fn run(
    context: &CommandContext,
    name: Bytes,
    limit: Option<u64>,
) -> Result<(), Failure> {
    let format = if context.format().is_json() { Format::Jsonl } else { context.format() };
    let (context, mut signals) = (context.clone().printing(format), Signals::listen()?);
    let observing = async {
        let mut observer = context.client().observe(name).await?.report_outages();
        for _ in 0..limit.unwrap_or(u64::MAX) {
            let mut leader = observer.changed().await;
            if let Err(error) = &leader
                && error.is_retryable()
            {
                context.note(&format!(
                    "the leader is unknown until the next line is printed: {error}"
                ));
            }
            while leader.as_ref().is_err_and(Error::is_retryable) {
                leader = observer.changed().await;
            }
            context.answer(&Leader(leader?))?;
        }
        Ok(())
    };
    tokio::select! {
        result = observing => result,
        _ = signals.next() => Err(Failure::interrupted()),
    }
}

/// The key of the leader, if there is one.
struct Leader(Option<KeyValue>);

impl Answer for Leader {
    fn text(&self, out: &mut dyn Write) -> io::Result<()> {
        let Some(KeyValue { key, value, create_revision, .. }) = &self.0 else {
            return writeln!(out, "none");
        };
        writeln!(out, "leader\t{create_revision}\t{}\t{}", visible(key), visible(value))
    }

    fn json(&self) -> Value {
        let Some(leader) = &self.0 else { return json!({ "type": "none" }) };
        let mut object = Map::from_iter([("type".to_owned(), json!("leader"))]);
        object.insert("token".to_owned(), json!(leader.create_revision.0));
        object.extend(key_output::json(leader, Shown::Value));
        object.into()
    }

    fn value(&self, out: &mut dyn Write) -> io::Result<()> {
        out.write_all(self.0.as_ref().map_or(&[], |leader| &leader.value))?;
        writeln!(out)
    }
}
