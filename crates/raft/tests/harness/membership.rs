//! The commands of scripts that change who belongs to the cluster and who leads it.
//!
//! ```text
//! join 4                      a server with an empty directory, of which nobody knows
//! wipe 3                      s3 loses its directory and is started again, as s3'
//! reincarnate 2 3             s2 and s3 take other incarnations, s2' and s3', and keep their disks
//! copy 3 / swap 3             a copy of the disk of s3 is made / takes the place of s3, and back
//! replacements 1 2            s1 and s2 hear that the servers as they are replace all voters
//! change 1 add 4              s1 is asked to add s4 (also: learn 4, promote 4, remove 4,
//!                             replace 3 4, and replace 3 3 once s3 is s3')
//! reserve 1 voter 4           s1 is asked to reserve the address of s4, as number 4 (also:
//!                             learner 4, cancel 4)
//! claim 1 4                   s1 has reached s4 at its address, and adds it if that is reserved
//! transfer 1 2 / handover 1   s1 is asked to hand over to s2, or to the best
//! members [1]                 whom the servers take for members
//! ```

use std::fmt::Write;

use raft::node::{
    Boot, Change, Config, Configuration, Incarnation, Member, NodeId, Reservation,
    ReservationChange, ReservedRole, Voter,
};

use super::server::Server;
use super::{Cluster, Outcome, member, render, server_id};

/// Between two lives of a server.
pub const LIFE: u64 = 100;

impl Cluster {
    /// Runs one of the commands above, or passes it on.
    pub fn run_on_members(
        &mut self,
        name: &str,
        arguments: &[&str],
        output: &mut String,
    ) -> Outcome {
        match name {
            "join" => self.join(arguments),
            "wipe" => self.wipe(arguments),
            "reincarnate" => self.reincarnate(arguments),
            "copy" => self.copy(server_id(arguments.first())?),
            "swap" => self.swap(server_id(arguments.first())?),
            "replacements" => self.replacements(arguments),
            "change" => self.change(arguments, output),
            "reserve" => self.reserve(arguments, output),
            "claim" => self.claim(arguments, output),
            "transfer" => self.transfer(arguments, output),
            "handover" => self.hand_over(arguments, output),
            "members" => self.members(arguments, output),
            other => self.run_on_network(other, arguments, output),
        }
    }

    pub fn join(&mut self, arguments: &[&str]) -> Outcome {
        let id = server_id(arguments.first())?;
        let number = number_of(id);
        let config = self.config(member(number))?;
        self.servers.insert(id, Server::empty(config, number));
        Ok(())
    }

    pub fn wipe(&mut self, arguments: &[&str]) -> Outcome {
        let id = server_id(arguments.first())?;
        let old = self.server(id)?.member();
        let incarnation = Incarnation(old.incarnation.0 + LIFE);
        let config = self.config(Member { id, incarnation })?;
        self.servers.insert(id, Server::empty(config, incarnation.0));
        Ok(())
    }

    pub fn reincarnate(&mut self, arguments: &[&str]) -> Outcome {
        for id in arguments {
            let server = self.server(server_id(Some(id))?)?;
            server.reincarnate(Incarnation(server.member().incarnation.0 + LIFE))?;
        }
        Ok(())
    }

    pub fn copy(&mut self, id: NodeId) -> Outcome {
        let copy = self.server(id)?.copy();
        self.copies.insert(id, copy);
        Ok(())
    }

    pub fn swap(&mut self, id: NodeId) -> Outcome {
        let mut copy = self.copies.remove(&id).ok_or("there is no copy")?;
        std::mem::swap(&mut copy, self.server(id)?);
        self.copies.insert(id, copy);
        Ok(())
    }

    pub fn replacements(&mut self, arguments: &[&str]) -> Outcome {
        let voter = |server: &Server| Voter {
            member: server.member(),
            address: format!("127.0.0.2:{}", number_of(server.member().id)),
        };
        let replacements = Configuration::new(self.servers.values().map(voter).collect());
        let replacements = replacements.map_err(|error| error.to_string())?;
        for id in arguments {
            self.server(server_id(Some(id))?)?.node()?.set_replacements(replacements.clone());
        }
        Ok(())
    }

    fn config(&self, member: Member) -> Result<Config, String> {
        let mut config = Config::new(member, Boot(1));
        self.apply_limits(&mut config)?;
        Ok(config)
    }

    pub fn change(&mut self, arguments: &[&str], output: &mut String) -> Outcome {
        let [leader, what, rest @ ..] = arguments else {
            return Err("change needs a server and what to do".into());
        };
        let id = server_id(rest.first())?;
        let last = server_id(rest.last())?;
        let address = format!("127.0.0.1:{}", number_of(last));
        let member = self.server(last)?.member();
        let change = match *what {
            "add" => Change::AddVoter { member, address },
            "learn" => Change::AddLearner { member, address },
            "promote" => Change::Promote(id),
            "remove" => Change::Remove(id),
            "replace" => Change::Replace { old: id, member, address },
            other => return Err(format!("no change is called {other}")),
        };
        let leader = server_id(Some(leader))?;
        let _ = match self.server(leader)?.node()?.change_membership(&change) {
            Ok(index) => writeln!(output, "{leader} begins the change at {index}"),
            Err(error) => writeln!(output, "{leader} refused: {error}"),
        };
        Ok(())
    }

    pub fn reserve(&mut self, arguments: &[&str], output: &mut String) -> Outcome {
        let (leader, number) = (server_id(arguments.first())?, server_id(arguments.get(2))?);
        let number = number_of(number);
        let reserve = |role| {
            let address = format!("127.0.0.1:{number}");
            ReservationChange::Reserve(Reservation::new(number, address, false, role))
        };
        let change = match arguments.get(1).copied().unwrap_or_default() {
            "voter" => reserve(ReservedRole::Voter),
            "learner" => reserve(ReservedRole::Learner),
            "cancel" => ReservationChange::Cancel(number),
            other => return Err(format!("no change is called {other}")),
        };
        let _ = match self.server(leader)?.node()?.change_reservations(&change) {
            Ok(index) => writeln!(output, "{leader} begins the change at {index}"),
            Err(error) => writeln!(output, "{leader} refused: {error}"),
        };
        Ok(())
    }

    pub fn claim(&mut self, arguments: &[&str], output: &mut String) -> Outcome {
        let (leader, id) = (server_id(arguments.first())?, server_id(arguments.get(1))?);
        let (member, address) = (self.server(id)?.member(), format!("127.0.0.1:{}", number_of(id)));
        if !self.server(leader)?.node()?.claim_reservation(member, &address) {
            let _ = writeln!(output, "{leader} begins no claim");
        }
        Ok(())
    }

    pub fn transfer(&mut self, arguments: &[&str], output: &mut String) -> Outcome {
        let leader = server_id(arguments.first())?;
        let to = server_id(arguments.get(1))?;
        if let Err(error) = self.server(leader)?.node()?.transfer_leadership(to) {
            let _ = writeln!(output, "{leader} refused: {error}");
        }
        Ok(())
    }

    pub fn hand_over(&mut self, arguments: &[&str], output: &mut String) -> Outcome {
        let leader = server_id(arguments.first())?;
        if let Err(error) = self.server(leader)?.node()?.transfer_to_any() {
            let _ = writeln!(output, "{leader} refused: {error}");
        }
        Ok(())
    }

    pub fn members(&mut self, arguments: &[&str], output: &mut String) -> Outcome {
        let only = arguments.first().map(|id| server_id(Some(id))).transpose()?;
        for (id, server) in &mut self.servers {
            if only.is_none_or(|only| only == *id)
                && let Ok(node) = server.node()
            {
                let (index, configuration) = (node.configuration_index(), node.configuration());
                let members = render::configuration(configuration);
                let _ = writeln!(output, "{id} from {index}: {members}");
            }
        }
        Ok(())
    }
}

fn number_of(id: NodeId) -> u64 {
    id.as_str().trim_start_matches('s').parse().expect("a name that member() made")
}
