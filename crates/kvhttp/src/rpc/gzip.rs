//! Decompresses gzip messages, a little in each turn of the worker.
//!
//! The size of a message says little about its cost: a few bytes can expand a thousandfold, or make
//! the decoder rebuild its tables without any output. The work is therefore limited by time.

use std::io::{self, Write};
use std::rc::Rc;
use std::time::{Duration, Instant};

use bytes::{Buf, Bytes};
use flate2::write::MultiGzDecoder;
use tokio::sync::Mutex;
use tokio::task::{JoinSet, yield_now};
use tonic::Status;

use super::budget::Reservation;
use crate::errors;

/// How long a worker decompresses before its other work gets a turn.
const TIME_PER_TURN: Duration = Duration::from_millis(1);

/// The input that is decompressed between two readings of the clock.
const STEP_BYTES: usize = 256;

/// The memory of a decoder: its window, its tables and its buffer.
const DECODER_BYTES: usize = 96 << 10;

/// Decompresses the messages of one worker.
#[derive(Clone, Debug, Default)]
pub(crate) struct Gzip {
    /// The time used since the last pause. The lock is fair, so messages take turns.
    spent: Rc<Mutex<Duration>>,
}

/// Collects a message, and fails as soon as it exceeds its limit or the budget.
struct Output {
    message: Vec<u8>,
    bytes_max: usize,
    /// The memory that is needed in addition to `message`.
    overhead_bytes: usize,
    reservation: Reservation,
}

impl Gzip {
    /// Returns the content of `input`, if it has at most `bytes_max` bytes.
    pub(crate) async fn decompress(
        &self,
        input: Bytes,
        bytes_max: usize,
        mut reservation: Reservation,
    ) -> Result<Bytes, Status> {
        reservation.resize(input.len())?;
        let output =
            Output { message: Vec::new(), bytes_max, overhead_bytes: input.len(), reservation };
        // A stream may stop polling this future, which must not keep the lock from other calls.
        // Dropping the set cancels the task.
        let mut task = JoinSet::new();
        task.spawn_local(self.clone().run(input, output));
        let output = task.join_next().await.and_then(Result::ok).ok_or_else(errors::stopped)??;
        Ok(output.message.into())
    }

    async fn run(self, mut input: Bytes, output: Output) -> Result<Output, Status> {
        // Most messages need one turn, so a burst of them has only one decoder at a time.
        let start = |end| {
            let mut decoder = MultiGzDecoder::new(output);
            feed(&mut decoder, &mut input, end).map(|()| decoder)
        };
        let mut decoder = self.in_turn(start).await.map_err(status)?;
        let overhead_bytes = decoder.get_ref().overhead_bytes + DECODER_BYTES;
        while !input.is_empty() {
            decoder.get_mut().overhead_bytes = overhead_bytes;
            decoder.get_mut().reserve(0)?;
            self.in_turn(|end| feed(&mut decoder, &mut input, end)).await.map_err(status)?;
        }
        decoder.finish().map_err(status)
    }

    /// Runs `work` when the worker has time for it, and tells it when that time ends.
    async fn in_turn<T>(&self, work: impl FnOnce(Instant) -> T) -> T {
        let mut spent = self.spent.lock().await;
        if *spent >= TIME_PER_TURN {
            yield_now().await;
            *spent = Duration::ZERO;
        }
        let started = Instant::now();
        let result = work(started + (TIME_PER_TURN - *spent));
        *spent += started.elapsed();
        result
    }
}

/// Decompresses at least one step, and continues until `end`.
fn feed(decoder: &mut impl Write, input: &mut Bytes, end: Instant) -> io::Result<()> {
    loop {
        match decoder.write(input.get(..STEP_BYTES).unwrap_or(input))? {
            0 => return Err(io::ErrorKind::InvalidData.into()),
            count => input.advance(count),
        }
        if input.is_empty() || Instant::now() >= end {
            return Ok(());
        }
    }
}

impl Output {
    /// Makes room for more bytes. Memory follows the output, not the limit.
    fn reserve(&mut self, more: usize) -> Result<(), Status> {
        let (needed, bytes_max) = (self.message.len() + more, self.bytes_max);
        if needed > bytes_max {
            return Err(Status::resource_exhausted(format!(
                "grpc: received message after decompression larger than max {bytes_max}"
            )));
        }
        let capacity = match self.message.capacity() {
            capacity if capacity >= needed => capacity,
            capacity => (2 * capacity).clamp(needed, bytes_max),
        };
        self.reservation.resize(self.overhead_bytes + capacity)?;
        self.message.reserve_exact(capacity - self.message.len());
        Ok(())
    }
}

impl Write for Output {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.reserve(bytes.len()).map_err(io::Error::other)?;
        self.message.extend_from_slice(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

fn status(error: io::Error) -> Status {
    error.downcast().unwrap_or_else(|error| {
        Status::internal(format!("grpc: failed to decompress the message: {error}"))
    })
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use flate2::Compression;
    use flate2::write::GzEncoder;
    use futures_util::FutureExt;
    use tokio::task::LocalSet;
    use tonic::Code;

    use super::*;
    use crate::rpc::budget::Budget;

    fn compress(content: &[u8]) -> Vec<u8> {
        let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
        encoder.write_all(content).unwrap();
        encoder.finish().unwrap()
    }

    async fn decompress(input: &[u8], bytes_max: usize, budget: usize) -> Result<Bytes, Code> {
        let (gzip, input) = (Gzip::default(), Bytes::copy_from_slice(input));
        let result = gzip.decompress(input, bytes_max, Budget::new(budget).empty());
        LocalSet::new().run_until(result).await.map_err(|status| status.code())
    }

    #[tokio::test]
    async fn the_limit_and_the_budget_apply_to_the_output() {
        let content: Vec<u8> = (0..100_000_u32).flat_map(u32::to_le_bytes).collect();
        let (input, length) = (compress(&content), content.len());
        assert_eq!(decompress(&input, length, 1 << 20).await.unwrap(), content);
        assert_eq!(decompress(&input, 1 << 30, 2 << 20).await.unwrap(), content);
        assert_eq!(decompress(&input, length - 1, 1 << 20).await, Err(Code::ResourceExhausted));
        assert_eq!(decompress(&input, length, length).await, Err(Code::ResourceExhausted));
    }

    #[tokio::test]
    async fn a_truncated_or_extended_message_is_an_error() {
        let input = compress(b"content");
        let cut = (0..input.len()).map(|length| input[..length].to_vec());
        for input in cut.chain([[&input[..], b"x"].concat()]) {
            assert_eq!(decompress(&input, 100, 1 << 20).await, Err(Code::Internal), "{input:?}");
        }
    }

    #[tokio::test]
    async fn a_slow_message_without_output_does_not_hold_up_another() {
        let (gzip, budget) = (Gzip::default(), Budget::new(1 << 30));
        let test = async {
            let slow = compress(b"").repeat(1 << 20).into();
            let mut slow = pin!(gzip.decompress(slow, 100, budget.empty()));
            assert!(slow.as_mut().now_or_never().is_none());
            let quick = gzip.decompress(compress(b"a").into(), 100, budget.empty());
            assert_eq!(quick.await.unwrap(), "a");
            assert!(slow.now_or_never().is_none());
        };
        LocalSet::new().run_until(test).await;
    }
}
