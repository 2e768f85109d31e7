//! A proposer of Paxos as a handler. The protocol is in the package `lab-paxos`.

use lab::{
    Acceptor, Fault, Host, Id, Participant, ParticipantStatus, Peers, Proposal, Proposer, VALUE_BYTES,
    check_count, find_rule,
};
use lab_paxos::{Message, Propose, RETRY, Rule, exercises};
use sdk::{CallError, Consumer, Names, Outcome as _};

sdk::handler! { path: "../../wit", world: "paxos-proposer", contract: lab, handler: ProposerHandler(&World, &World) }

/// The handler, with its capabilities and the calls to the acceptors.
pub struct ProposerHandler<'w, H, P>(pub &'w H, pub &'w P);

impl<'w, H: Host, P> ProposerHandler<'w, H, P> {
    fn participant(&self) -> Participant<'w, H, lab_paxos::Proposer> {
        Participant::new(self.0)
    }
}

impl<H: Host, P: Acceptor + Names> Proposer for ProposerHandler<'_, H, P> {
    fn start(&self, proposers: Vec<String>, acceptors: Vec<String>) -> Result<(), Fault> {
        let own = self.0.own_name();
        if !proposers.contains(&own) {
            return Err(Fault::Invalid(format!(
                "`{own}` is missing in the list of proposers"
            )));
        }
        let count = proposers.len();
        let ids = (count..count + acceptors.len()).collect();
        let names = proposers.into_iter().chain(acceptors).collect();
        let create = |id: Id| lab_paxos::Proposer::new(id, count, ids, None);
        self.participant().start(names, RETRY, create)
    }

    fn stop(&self) -> Result<(), Fault> {
        self.participant().stop()
    }

    fn status(&self) -> Result<ParticipantStatus, Fault> {
        self.participant().status()
    }

    fn propose(&self, value: String, slowly: bool) -> Result<String, Fault> {
        check_count(value.len(), "bytes in the value", VALUE_BYTES)?;
        let request = Propose { value, slowly };
        let (_, stored) = self.participant().command(&request, self)?;
        let chosen = stored.machine.chosen().map(str::to_owned);
        chosen.ok_or_else(|| {
            let reason = "no quorum has accepted a value yet; the proposer continues to try";
            Fault::Invalid(reason.to_owned())
        })
    }

    fn violate(&self, rule: String) -> Result<Vec<String>, Fault> {
        let rule = find_rule(&rule, &Rule::ALL, Rule::name)?;
        let search = exercises::search(Some(rule));
        Ok(search.explain_violation(&exercises::names(&search.start)))
    }
}

impl<H: Host, P: Acceptor + Names> Peers<Message> for ProposerHandler<'_, H, P> {
    fn send(&self, to: &str, message: &Message) -> Result<Option<Message>, CallError> {
        let own = self.0.own_name();
        let acceptor = self.1.to(to);
        Ok(Some(match message {
            Message::Prepare { number } => {
                let promise = acceptor.prepare(own, *number).required(to)?;
                let accepted = promise.accepted;
                if promise.granted {
                    Message::Promise {
                        number: *number,
                        accepted: accepted
                            .map(|Proposal { number, value }| lab_paxos::Proposal { number, value }),
                    }
                } else {
                    Message::Refused {
                        highest: promise.highest,
                    }
                }
            }
            Message::Accept(lab_paxos::Proposal { number, value }) => {
                let highest = acceptor.accept(own, *number, value.clone()).required(to)?;
                if highest > *number {
                    Message::Refused { highest }
                } else {
                    Message::Accepted { number: *number }
                }
            }
            // A proposer sends nothing else.
            _ => return Ok(None),
        }))
    }
}

impl<H: Host, P: Acceptor + Names> Consumer for ProposerHandler<'_, H, P> {
    fn on_message(&self, message: sdk::Message) -> Result<(), String> {
        self.participant().time_out(&message, self)
    }
}

#[cfg(test)]
mod tests;
