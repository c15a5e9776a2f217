//! The results of a transaction, each as its single command prints it.

use std::io::{self, Write};

use bytes::Bytes;
use kvstore::store::txn::TxnOperation;
use kvstore::wire::request::Content;
use kvstore::{Deleted, Keys, OpResult, Revision, TxnResponse};
use serde_json::{Map, Value, json};

use crate::commands::get::{Count, FoundKey};
use crate::commands::write::WriteAnswer;
use crate::context::CommandContext;
use crate::exit::Exit;
use crate::failure::Failure;
use crate::key_output::{KeyPage, Shown};
use crate::output::{self, Answer, Format};

/// A key that a get has not found. Only a JSON document has an entry for it.
struct MissingKey {
    revision: Revision,
    key: Bytes,
}

impl Answer for MissingKey {
    fn text(&self, _: &mut dyn Write) -> io::Result<()> {
        Ok(())
    }

    fn json(&self) -> Value {
        let mut object = Map::new();
        output::json_key(&mut object, &self.key);
        object.insert("missing".to_owned(), json!(true));
        object.insert("revision".to_owned(), json!(self.revision.0));
        Value::Object(object)
    }
}

/// Prints what the operations of the branch that ran have given.
pub(super) fn print(
    context: &CommandContext,
    operations: &[TxnOperation],
    done: &TxnResponse,
) -> Result<(), Failure> {
    let is_write = |result: &OpResult| matches!(result, OpResult::Set(_) | OpResult::Delete(_));
    if done.results().is_ok_and(|results| results.iter().any(is_write)) {
        context.on_acknowledgement();
    }
    let results = done.results().ok().map(|results| operations.iter().zip(results));
    if context.format() == Format::Json {
        let json = |(operation, result)| Ok(answer(operation, result, done.revision)?.json());
        let results = results.map(|all| all.map(json).collect::<Result<Vec<_>, Failure>>());
        let document = json!({
            "succeeded": done.succeeded,
            "revision": done.revision.0,
            "results": results.transpose()?,
        });
        return context.print(&format!("{document:#}\n"));
    }
    for (operation, result) in results.into_iter().flatten() {
        let answer = answer(operation, result, done.revision)?;
        match (operation.keys(), result) {
            (Keys::Key(key), OpResult::Get(None) | OpResult::Delete(Deleted { keys: 0, .. })) => {
                let text = format!("there is no key `{}`", output::visible_short(&key));
                context.notice(&text, &answer.json());
            }
            (_, OpResult::Set(_) | OpResult::Delete(_)) => context.confirm(&*answer)?,
            _ => context.answer(&*answer)?,
        }
        if matches!(result, OpResult::List(page) if page.has_more) {
            context.note("more keys exist than --limit allows");
        }
    }
    Ok(())
}

fn answer<'a>(
    operation: &TxnOperation,
    result: &'a OpResult,
    revision: Revision,
) -> Result<Box<dyn Answer + 'a>, Failure> {
    Ok(match (operation.clone(), result) {
        (_, OpResult::Get(Some(entry))) => Box::new(FoundKey { revision, entry: entry.clone() }),
        (TxnOperation::Get { keys: Keys::Key(key), .. }, _) => {
            Box::new(MissingKey { revision, key })
        }
        (TxnOperation::Get { content, .. }, OpResult::List(page)) => {
            let shown = if content == Content::KeysOnly { Shown::Key } else { Shown::Value };
            Box::new(KeyPage { page, shown })
        }
        (_, &OpResult::Count(count)) => Box::new(Count { revision, count }),
        (TxnOperation::Set { key, value, .. }, OpResult::Set(written)) => {
            Box::new(WriteAnswer::set(key, &value, written.clone()))
        }
        (TxnOperation::Delete(Keys::Key(key)), OpResult::Delete(deleted)) => {
            Box::new(WriteAnswer::deleted_key(key, deleted.clone()))
        }
        (_, OpResult::Delete(deleted)) => Box::new(WriteAnswer::deleted_keys(deleted.clone())),
        _ => {
            return Err(Failure::new(
                Exit::Unexpected,
                "the server returned a result that does not match its operation",
            ));
        }
    })
}
