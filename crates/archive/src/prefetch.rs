//! Reads several files at a time, because each request to an object store takes milliseconds.

use std::collections::VecDeque;
use std::sync::Arc;
use std::thread::{self, JoinHandle};

/// Like `items.map(read)`, with up to `window` calls in progress on other threads.
pub(crate) fn prefetch<Item: Send + 'static, Output: Send + 'static>(
    mut items: impl Iterator<Item = Item>,
    window: usize,
    read: impl Fn(Item) -> Output + Send + Sync + 'static,
) -> impl Iterator<Item = Output> {
    let (read, mut running) = (Arc::new(read), VecDeque::<JoinHandle<Output>>::new());
    std::iter::from_fn(move || {
        for item in items.by_ref().take(window - running.len()) {
            let read = Arc::clone(&read);
            running.push_back(thread::spawn(move || read(item)));
        }
        Some(running.pop_front()?.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)))
    })
}
