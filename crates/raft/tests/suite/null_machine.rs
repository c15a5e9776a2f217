//! The smallest state machine, for tests of everything around one.

use std::io::{self, Read, Write};

use bytes::Bytes;
use raft::node::Index;
use raft::{SlowCommand, StateMachine, Undecodable};

/// A state machine without a state.
#[derive(Default)]
pub(crate) struct NullMachine(Index);

/// The command `slow`, which is applied in a job.
struct Slow(Index);

impl SlowCommand<NullMachine> for Slow {
    fn run(&mut self) {}

    fn finish(&mut self, machine: &mut NullMachine) {
        machine.advance(self.0);
    }
}

impl StateMachine for NullMachine {
    type Reply = ();
    type Image = ();

    fn apply(&mut self, index: Index, _: &Bytes) -> Result<(), Undecodable> {
        self.advance(index);
        Ok(())
    }

    fn apply_until_slow<'a>(
        &mut self,
        commands: impl Iterator<Item = (Index, &'a Bytes)>,
        mut answer: impl FnMut(()),
    ) -> Result<Option<Box<dyn SlowCommand<Self>>>, Undecodable> {
        for (index, command) in commands {
            if command == "slow" {
                return Ok(Some(Box::new(Slow(index))));
            }
            self.advance(index);
            answer(());
        }
        Ok(None)
    }

    fn advance(&mut self, index: Index) {
        self.0 = index;
    }

    fn applied(&self) -> Index {
        self.0
    }

    fn image(&self) {}

    fn write((): (), _: &mut dyn Write) -> io::Result<()> {
        Ok(())
    }

    fn restore(_: &mut dyn Read) -> io::Result<Self> {
        Ok(Self::default())
    }
}
