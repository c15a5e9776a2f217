//! Moves the bytes of a connection. It is one hand-written future, because its rhythm is the point:
//! read what has come, wake those who waited, and by the time it runs again all their new requests
//! stand in one buffer.

use super::connect::Handshaken;
use super::connection::{ANSWER_BYTES_MAX, Connection};
use super::socket::Socket;
use crate::wire::frame::{self, Frame};
use crate::wire::request;
use bytes::{Buf, BytesMut};
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWrite};
use tokio::task::unconstrained;
use tokio::time::{Instant, Sleep};

/// A server that owes answers is asked for a sign of life after so long a silence, and again.
const KEEPALIVE_INTERVAL: Duration = Duration::from_millis(400);
/// After so many silences in a row the connection is given up.
const MISSED_KEEPALIVES_MAX: u32 = 3;
/// The id of the requests that ask for a sign of life. No call waits for their answers.
const KEEPALIVE_ID: u64 = 0;

/// Spawns the task that performs the I/O of a new connection.
pub(super) fn start(
    Handshaken { stream, welcome, input, path, .. }: Handshaken,
) -> Arc<Connection> {
    let connection = Arc::new(Connection::new(welcome, path));
    tokio::spawn(ConnectionTask::new(Arc::clone(&connection), stream, input));
    connection
}

/// The task of one connection.
///
/// It gives up a server that is silent although it owes answers: one whose machine is gone or
/// whose process was stopped would otherwise hold every request until its deadline. Any frame
/// counts as a sign of life, so a server may take its time for each single answer.
#[derive(Debug)]
struct ConnectionTask {
    connection: Arc<Connection>,
    stream: Socket,
    input: BytesMut,
    /// Being written; what the callers add meanwhile goes to the outbox.
    writing: BytesMut,
    /// How many bytes may have left this process.
    written: u64,
    /// Answers that were read together and are handed out together.
    answers: Vec<Frame>,
    silence: Silence,
}

/// How long the server has been silent while answers were owed.
#[derive(Debug)]
struct Silence {
    /// Runs out when this silence is complete, or earlier: it is not set anew with every word.
    timer: Pin<Box<Sleep>>,
    /// The timer runs only while an answer is owed.
    running: Running,
    /// When the last word came, or the silence before this one ended.
    since: Instant,
    in_a_row: u32,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Running {
    Yes,
    No,
}

impl ConnectionTask {
    fn new(connection: Arc<Connection>, stream: Socket, input: BytesMut) -> ConnectionTask {
        let silence = Silence {
            timer: Box::pin(tokio::time::sleep(KEEPALIVE_INTERVAL)),
            running: Running::No,
            since: Instant::now(),
            in_a_row: 0,
        };
        let (writing, answers) = (BytesMut::new(), Vec::new());
        ConnectionTask { connection, stream, input, writing, written: 0, answers, silence }
    }

    /// Makes all the progress that can be made now. Returns why the connection is at its end.
    fn run(&mut self, context: &mut Context<'_>) -> Result<(), String> {
        loop {
            let unsent = self.send(context)?;
            let heard = self.read(context)?;
            self.hand_out_answers();
            self.watch_silence(context, heard)?;
            if unsent == Unsent::Nothing && heard == Heard::Nothing {
                return Ok(());
            }
        }
    }

    /// Takes what callers have queued, and leaves a waker for when they queue more.
    fn take_requests(&mut self, context: &mut Context<'_>) -> Result<(), String> {
        let mut queue = self.connection.queue();
        if let Some(why) = &queue.closed {
            return Err(why.to_string());
        }
        let known = queue.task.as_ref().is_some_and(|task| task.will_wake(context.waker()));
        if !known {
            queue.task = Some(context.waker().clone());
        }
        if !self.writing.is_empty() {
            return Ok(());
        }
        if queue.out.is_empty() {
            let ended = queue.hang_up && queue.waiting.is_empty();
            return if ended { Err("closed by this client".into()) } else { Ok(()) };
        }
        queue.taken += queue.out.len() as u64;
        self.writing.clear();
        std::mem::swap(&mut self.writing, &mut queue.out);
        drop(queue);
        self.connection.space_freed.notify_waiters();
        Ok(())
    }

    /// Writes what is queued now, and not what is queued meanwhile: reading gets its turn before
    /// that. Returns whether there is more that can be written at once.
    fn send(&mut self, context: &mut Context<'_>) -> Result<Unsent, String> {
        self.take_requests(context)?;
        if self.writing.is_empty() {
            self.flush(context)?;
            return Ok(Unsent::Nothing);
        }
        while !self.writing.is_empty() {
            match Pin::new(&mut self.stream).poll_write(context, &self.writing) {
                Poll::Pending => return Ok(Unsent::Nothing),
                Poll::Ready(Ok(0)) => return Err("cannot send: connection closed".into()),
                Poll::Ready(Ok(bytes)) => {
                    self.writing.advance(bytes);
                    self.written += bytes as u64;
                }
                Poll::Ready(Err(error)) => {
                    // TLS can send some records of a write and then fail.
                    if self.stream.is_tls() {
                        self.written += self.writing.len() as u64;
                    }
                    return Err(format!("cannot send: {error}"));
                }
            }
        }
        self.flush(context)?;
        // Requests that were queued while this write was stuck have used up their wake-up, so they
        // are taken now.
        self.take_requests(context)?;
        Ok(if self.writing.is_empty() { Unsent::Nothing } else { Unsent::Something })
    }

    /// Sends what TLS has buffered. If the socket is full, this task is woken to try again.
    fn flush(&mut self, context: &mut Context<'_>) -> Result<(), String> {
        match Pin::new(&mut self.stream).poll_flush(context) {
            Poll::Ready(Err(error)) => Err(format!("cannot send: {error}")),
            Poll::Ready(Ok(())) | Poll::Pending => Ok(()),
        }
    }

    /// Reads once and decodes every frame that is complete.
    fn read(&mut self, context: &mut Context<'_>) -> Result<Heard, String> {
        frame::make_room(&mut self.input);
        match pin!(self.stream.read_buf(&mut self.input)).poll(context) {
            Poll::Pending => return Ok(Heard::Nothing),
            Poll::Ready(Ok(0)) => return Err("connection lost before the response".into()),
            Poll::Ready(Ok(_)) => {}
            Poll::Ready(Err(error)) => {
                return Err(format!("connection lost before the response: {error}"));
            }
        }
        loop {
            match frame::decode(&mut self.input, ANSWER_BYTES_MAX) {
                Ok(Some(frame)) => self.answers.push(frame),
                Ok(None) => return Ok(Heard::Something),
                Err(error) => return Err(format!("the server sent a malformed response: {error}")),
            }
        }
    }

    /// Answers that no call waits for any more are dropped.
    fn hand_out_answers(&mut self) {
        if self.answers.is_empty() {
            return;
        }
        let mut queue = self.connection.queue();
        for frame in self.answers.drain(..) {
            if let Some(waiting) = queue.take_waiting(frame.request_id) {
                let _ = waiting.answer.send(Ok(frame));
            }
        }
    }

    fn watch_silence(&mut self, context: &mut Context<'_>, heard: Heard) -> Result<(), String> {
        let silence = &mut self.silence;
        if heard == Heard::Something {
            silence.begin();
        }
        if silence.running == Running::Yes {
            if !silence.timer.is_elapsed() {
                return Ok(());
            }
        } else if self.connection.queue().waiting.is_empty() {
            return Ok(());
        } else {
            silence.running = Running::Yes;
            silence.begin();
            silence.set_timer();
        }
        // Unconstrained, since it is not looked at again before it has run out.
        while pin!(unconstrained(silence.timer.as_mut())).poll(context).is_ready() {
            let mut queue = self.connection.queue();
            if queue.waiting.is_empty() {
                silence.running = Running::No;
                return Ok(());
            }
            if silence.ends() <= Instant::now() {
                // The next begins now: if this process stood still, the server gets its time.
                silence.since = Instant::now();
                silence.in_a_row += 1;
                if silence.in_a_row == MISSED_KEEPALIVES_MAX {
                    let silent_for = KEEPALIVE_INTERVAL * MISSED_KEEPALIVES_MAX;
                    return Err(format!(
                        "the server was unresponsive for {} ms",
                        silent_for.as_millis()
                    ));
                }
                let question =
                    request::Status { timeout_ms: KEEPALIVE_INTERVAL.as_millis() as u32 };
                // The question always fits; and if it is not asked, the silence goes on.
                let _ = frame::encode(&mut queue.out, KEEPALIVE_ID, &question, ANSWER_BYTES_MAX);
                context.waker().wake_by_ref();
            }
            silence.set_timer();
        }
        Ok(())
    }
}

impl Silence {
    /// The last word was heard now.
    fn begin(&mut self) {
        self.since = Instant::now();
        self.in_a_row = 0;
    }

    /// When it is complete.
    fn ends(&self) -> Instant {
        self.since + KEEPALIVE_INTERVAL
    }

    fn set_timer(&mut self) {
        let ends = self.ends();
        self.timer.as_mut().reset(ends);
    }
}

/// Whether something waits to be written that can be written at once.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Unsent {
    Something,
    Nothing,
}

/// Whether the server said anything.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Heard {
    Something,
    Nothing,
}

impl Future for ConnectionTask {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        match self.run(context) {
            Ok(()) => Poll::Pending,
            Err(why) => {
                self.hand_out_answers();
                self.connection.close(&why, self.written);
                Poll::Ready(())
            }
        }
    }
}

impl Drop for ConnectionTask {
    /// A runtime that ends takes its tasks with it; no call may go on waiting for this one.
    fn drop(&mut self) {
        self.connection.close("the client's runtime has shut down", self.written);
    }
}
