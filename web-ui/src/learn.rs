//! Texts of the tour's steps. The actions are in `app/pages/learn`.

use cleave_protocol::api::faults::HandlerFault;
use cleave_protocol::api::handlers::Handler;

use crate::format;

pub const STEPS_MAX: u8 = 10;

/// Returns true if these handlers are the shop, without which the tour does not work.
pub fn has_tour(handlers: &[Handler]) -> bool {
    let mut imports = handlers
        .iter()
        .filter(|handler| handler.http)
        .flat_map(|handler| &handler.imports);
    imports.any(|import| import.interface.unversioned() == "shop:checkout/checkout")
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TutorialStep {
    /// Title, which names the lesson.
    pub title: &'static str,
    /// Explanation, in paragraphs.
    pub paragraphs: &'static [&'static str],
    /// Label of the button.
    pub action: &'static str,
    /// Hint for the result.
    pub hint: &'static str,
    /// Handlers that must be running.
    pub required_handlers: &'static [&'static str],
    /// True if its action replaces the whole placement.
    pub sets_placement: bool,
}

impl TutorialStep {
    /// Says in which placement the step runs, and what becomes of the user's.
    pub fn placement_note(&self) -> &'static str {
        if self.sets_placement {
            "This step replaces the whole placement, including replicas and network settings. Your own returns when \
             you undo the changes or leave the tour."
        } else {
            "This step runs in the current placement: your own, or the one that another step has set."
        }
    }

    /// Returns true if an injected fault concerns the calls of this step to a handler. It would falsify the result.
    pub fn is_disturbed(&self, handler: &str, faults: &[HandlerFault]) -> bool {
        let mut own = faults.iter().filter(|fault| fault.handler.as_str() == handler);
        own.any(|fault| {
            let caller = fault.caller.as_ref();
            caller.is_none_or(|caller| {
                caller.is_reserved() || self.required_handlers.contains(&caller.as_str())
            })
        })
    }
}

const RECOMMENDATION_HANDLERS: &[&str] = &["recommendation", "catalog"];
const CHECKOUT_HANDLERS: &[&str] = &[
    "catalog", "cart", "checkout", "currency", "payment", "shipping", "email",
];

/// All steps in order.
pub const STEPS: [TutorialStep; STEPS_MAX as usize] = [
    TutorialStep {
        title: "A call takes nine steps",
        paragraphs: &[
            "A remote procedure call looks like a function call, but it isn't one. The arguments are read from the \
             caller's memory, encoded, sent, received and decoded; a function runs; then all of it happens again on the \
             way back.",
            "Textbooks draw this with a client stub and a server stub. Here each of the nine steps is measured, in \
             nanoseconds, on a call from the recommendation handler to the catalog.",
        ],
        action: "Make the call",
        hint: "The steps add up to the caller's wait. Nothing is hidden.",
        required_handlers: RECOMMENDATION_HANDLERS,
        sets_placement: false,
    },
    TutorialStep {
        title: "Together or apart: the same call",
        paragraphs: &[
            "In a monolith, caller and callee share a process; as microservices, each has its own. The code here is the \
             same for both: where a handler runs is one line of configuration.",
            "The button puts all handlers together, calls, then gives each its own process, and calls again.",
        ],
        action: "Call together, then apart",
        hint: "Both calls have the same nine steps. Together, steps 3 and 8 stay in the process; apart, they cross the \
               network.",
        required_handlers: RECOMMENDATION_HANDLERS,
        sets_placement: true,
    },
    TutorialStep {
        title: "Split one service off",
        paragraphs: &[
            "Splitting a system is rarely all or nothing. One module that changes often, or needs more room, goes \
             first.",
            "The button puts all handlers into one process, and then moves the catalog alone into another. No call \
             fails during the switch: the new process is ready before the old one stops.",
        ],
        action: "Split the catalog off",
        hint: "The edges to the catalog cross between processes. On the map they are dashed.",
        required_handlers: RECOMMENDATION_HANDLERS,
        sets_placement: true,
    },
    TutorialStep {
        title: "Kill a service",
        paragraphs: &[
            "A call within a process cannot lose its callee. A call between processes can, at any moment, and the caller \
             must know what to do then.",
            "The button puts all handlers but the catalog into one process, and kills the catalog's, as a crash would. \
             Calls fail until it restarts automatically. Other handlers, such as currency, still respond.",
        ],
        action: "Kill the catalog",
        hint: "The price of the crash is the time during which calls failed. In one process, the whole shop would \
         have gone down.",
        required_handlers: &["catalog", "currency"],
        sets_placement: true,
    },
    TutorialStep {
        title: "A queue absorbs a spike",
        paragraphs: &[
            "If the caller needs no response, a queue lets it continue immediately: the message is safe on disk and is \
             processed later, at the worker's pace.",
            "The button queues the emails, and moves their handler behind a slow connection, with all others in one \
             process. Then five customers at once place four orders each. The emails pile up; customers do not wait \
             for them.",
        ],
        action: "Place twenty orders",
        hint: "The line shows the queue depth. The spike is stored instead of slowing customers down.",
        required_handlers: CHECKOUT_HANDLERS,
        sets_placement: true,
    },
    TutorialStep {
        title: "Try again, then give up",
        paragraphs: &[
            "What fails may work a moment later, so a message is tried again, after a growing backoff. A message that \
             can never succeed must not be retried forever: after the last attempt it is dead and waits for an \
             operator in the dead-letter queue.",
            "The button queues the emails until the tour ends, and places an order with an invalid email address.",
        ],
        action: "Send to a bad address",
        hint: "The order went through all the same. The dead message keeps its arguments and its last error, and can \
         be retried. It is deleted when you leave the tour.",
        required_handlers: CHECKOUT_HANDLERS,
        sets_placement: false,
    },
    TutorialStep {
        title: "Follow a request through a queue",
        paragraphs: &[
            "A trace follows one request through everything it triggers. With a queue, the request ends before the \
             work does, so there are two traces, joined by a link.",
            "The button queues the emails until the tour ends. It pauses the queue, as a busy worker would, places an \
             order, and resumes a second later.",
        ],
        action: "Place and follow an order",
        hint: "No handler's code accounts for the wait in between. Without the link you would not see it.",
        required_handlers: CHECKOUT_HANDLERS,
        sets_placement: false,
    },
    TutorialStep {
        title: "Distance is a parameter",
        paragraphs: &[
            "Two processes on one machine are close. Two machines in one room are further apart, two continents much \
             further. Distance is added to every call that crosses, in both directions.",
            "The button puts all handlers but the catalog into one process, and calls. Then it gives the edge from the \
             recommendation to the catalog 20 ms each way, and calls again.",
        ],
        action: "Add 20 ms",
        hint: "Steps 3 and 8 have the delay, once in each direction. In a chain of calls the delays add up.",
        required_handlers: RECOMMENDATION_HANDLERS,
        sets_placement: true,
    },
    TutorialStep {
        title: "What a split costs",
        paragraphs: &[
            "What did splitting cost? The callee's own work would be there anyway. The rest (encoding, transit and \
             decoding) is the cost of the split.",
            "The button gives every handler its own process, and places eight orders. It adds up how much of the last \
             five was work and how much was overhead.",
        ],
        action: "Add up the cost",
        hint: "Merge the handlers with the largest share first, or call them less often.",
        required_handlers: CHECKOUT_HANDLERS,
        sets_placement: true,
    },
    TutorialStep {
        title: "Binary RPC, gRPC or JSON",
        paragraphs: &[
            "Between Cleave's processes, both sides know the types, so binary RPC sends only values. gRPC adds a number \
             to each field, so old clients can skip new fields, and compresses its headers. JSON over HTTP/1.1 spells \
             out every name and header, so any program or person can read it.",
            "The button asks the catalog for the same product in all three ways. A browser cannot send gRPC, so the node \
             makes the calls. All handlers share one process, which only the catalog leaves for binary RPC.",
        ],
        action: "Call in three ways",
        hint: "Compare each payload with its size with headers. The times are those of this machine and of Cleave's \
         implementations; they do not rank the protocols.",
        required_handlers: &["catalog"],
        sets_placement: true,
    },
];

/// Returns a step by its number, from 1.
pub fn step(number: u8) -> Option<&'static TutorialStep> {
    STEPS.get(usize::from(number.checked_sub(1)?))
}

/// Parses the stored list of completed steps: `1,2,5`.
pub fn read_done(text: &str) -> Vec<u8> {
    let mut done: Vec<u8> = text
        .split(',')
        .filter_map(|number| number.trim().parse().ok())
        .filter(|number| step(*number).is_some())
        .collect();
    done.sort_unstable();
    done.dedup();
    done
}

/// Formats the list of completed steps for storage.
pub fn write_done(done: &[u8]) -> String {
    let texts: Vec<String> = done.iter().map(u8::to_string).collect();
    texts.join(",")
}

/// Returns the first step that is not completed, or the first one.
pub fn next_step(done: &[u8]) -> u8 {
    (1..=STEPS_MAX).find(|number| !done.contains(number)).unwrap_or(1)
}

/// Why a handler cannot be called. The cause that must be removed first is the smallest.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Obstacle {
    NotDeployed,
    Stopped,
    /// An injected fault concerns its calls.
    Faulty,
    /// It is loading, its file was rejected, or its node is down.
    NotRunning,
}

impl Obstacle {
    /// Returns what keeps the handler with this name from being called. `all` are all handlers.
    pub fn of(name: &str, all: &[Handler]) -> Option<Self> {
        match all.iter().find(|handler| handler.name.as_str() == name) {
            None => Some(Self::NotDeployed),
            Some(handler) if handler.stopped => Some(Self::Stopped),
            Some(handler) => handler.nodes.is_empty().then_some(Self::NotRunning),
        }
    }

    /// Says that it applies to these handlers: `email is stopped`.
    pub fn describe(self, names: &[&str]) -> String {
        let verb = if names.len() == 1 { "is" } else { "are" };
        let state = match self {
            Self::NotDeployed => "not deployed",
            Self::Stopped => "stopped",
            Self::Faulty => "affected by an injected fault",
            Self::NotRunning => "not running",
        };
        format!("{} {verb} {state}", format::list(names))
    }
}

/// Returns the first obstacle of a step, with the required handlers that have it.
pub fn first_obstacle(
    step: &TutorialStep,
    obstacle_of: impl Fn(&str) -> Option<Obstacle>,
) -> Option<(Obstacle, Vec<&'static str>)> {
    let required = step.required_handlers.iter().copied();
    let first = required.clone().filter_map(&obstacle_of).min()?;
    let names = required.filter(|name| obstacle_of(name) == Some(first));
    Some((first, names.collect()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn steps_are_short_and_say_what_to_look_at() {
        for (index, step) in STEPS.iter().enumerate() {
            let words: usize = step
                .paragraphs
                .iter()
                .map(|text| text.split_whitespace().count())
                .sum();
            assert!((30..=90).contains(&words), "step {} has {words} words", index + 1);
            assert!(
                step.title.len() <= 40 && step.action.len() <= 30,
                "step {}",
                index + 1
            );
            assert!(
                step.hint.ends_with('.') && !step.required_handlers.is_empty(),
                "step {}",
                index + 1
            );
        }
        assert_eq!(step(0), None);
        assert_eq!(step(1).unwrap().title, "A call takes nine steps");
        assert_eq!(step(11), None);
    }

    #[test]
    fn steps_that_move_handlers_say_that_the_own_placement_returns() {
        let says_so = |number: &u8| {
            step(*number)
                .unwrap()
                .placement_note()
                .contains("Your own returns")
        };
        let numbers: Vec<u8> = (1..=STEPS_MAX).filter(says_so).collect();

        assert_eq!(numbers, [2, 3, 4, 5, 8, 9, 10]);
    }

    #[test]
    fn only_faults_of_its_own_calls_disturb_a_step() {
        let disturbs = |handler: &str, caller: Option<&str>| {
            let fault = HandlerFault {
                handler: handler.parse().unwrap(),
                caller: caller.map(|name| name.parse().unwrap()),
                replica: None,
                fault: cleave_protocol::api::faults::Fault::default(),
            };
            step(1).unwrap().is_disturbed("catalog", &[fault])
        };

        assert!(disturbs("catalog", None) && disturbs("catalog", Some("recommendation")));
        assert!(!disturbs("cart", None) && !disturbs("catalog", Some("frontend")));
    }

    #[test]
    fn ignores_invalid_stored_progress() {
        for (text, done) in [("", vec![]), ("3,1,3", vec![1, 3]), ("0,11,x,-1, 2", vec![2])] {
            assert_eq!(read_done(text), done, "{text}");
        }
        assert_eq!(write_done(&[1, 2, 9]), "1,2,9");
        assert_eq!(next_step(&[1, 2, 4]), 3);
        assert_eq!(next_step(&(1..=10).collect::<Vec<_>>()), 1);
    }

    #[test]
    fn names_the_first_obstacle_of_a_step() {
        use Obstacle::{NotDeployed, NotRunning, Stopped};

        let text = |obstacles: &[(&str, Obstacle)]| {
            let of = |name: &str| obstacles.iter().find(|one| one.0 == name).map(|one| one.1);
            let first = first_obstacle(step(6).unwrap(), of);
            first.map_or_else(String::new, |(obstacle, names)| obstacle.describe(&names))
        };

        assert_eq!(text(&[("recommendation", Stopped)]), "");
        assert_eq!(
            text(&[("email", Stopped), ("cart", NotRunning)]),
            "email is stopped"
        );
        assert_eq!(
            text(&[("email", Stopped), ("payment", Stopped)]),
            "payment and email are stopped"
        );
        assert_eq!(
            text(&[("cart", Stopped), ("email", NotDeployed)]),
            "email is not deployed"
        );
        assert_eq!(text(&[("cart", NotRunning)]), "cart is not running");
        assert_eq!(Obstacle::of("email", &[]), Some(NotDeployed));
    }
}
