//! Where the time of a trace went: the largest shares of its critical path, in words.

use cleave_protocol::api::rows::{Activity, PathShare};

use crate::format;

/// Number of shares that are named.
const NAMED_MAX: usize = 3;

/// Describes the shares, the largest first. `travel_ns` is the time of remote calls outside their callees.
pub fn describe(handlers: &[PathShare], travel_ns: u64) -> Vec<String> {
    let mut shares = Vec::from_iter(handlers.iter().map(|share| (share.ns, activity(share))));
    shares.push((travel_ns, "network and serialization".to_owned()));
    shares.retain(|(ns, _)| *ns > 0);
    shares.sort_by_key(|(ns, _)| std::cmp::Reverse(*ns));
    let total: u64 = shares.iter().map(|(ns, _)| ns).sum();

    if shares.len() > NAMED_MAX + 1 {
        let rest = shares.drain(NAMED_MAX..).map(|(ns, _)| ns).sum();
        shares.push((rest, "elsewhere".to_owned()));
    }
    let text = |(ns, what)| format!("{} {what}", format::percent(ns as f64, total as f64));
    shares.into_iter().map(text).collect()
}

fn activity(share: &PathShare) -> String {
    let name = share.handler.as_str();
    match share.activity {
        // This is the time to store the message, not the waiting time in the queue.
        Activity::Sending => "sending to a queue".to_owned(),
        Activity::Delivering => "delivering the message".to_owned(),
        Activity::Pausing => "pausing before retries".to_owned(),
        Activity::Unanswered => format!("in failed calls to {name}"),
        Activity::Work if name == "state" => "reading and writing state".to_owned(),
        Activity::Work if share.wait_ns * 20 > share.ns => {
            let wait = format::duration(share.wait_ns);
            format!("in {name} ({wait} of it waiting for an instance)")
        }
        Activity::Work => format!("in {name}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn share(handler: &str, ns: u64, wait_ns: u64) -> PathShare {
        PathShare {
            handler: handler.to_owned(),
            activity: if handler == "queue" { Activity::Sending } else { Activity::Work },
            ns,
            wait_ns,
        }
    }

    #[test]
    fn largest_share_comes_first_and_the_rest_is_added_up() {
        let handlers = [
            share("cart", 400, 300),
            share("queue", 300, 0),
            share("ad", 200, 0),
            share("email", 100, 0),
        ];

        assert_eq!(
            describe(&handlers, 1_000),
            [
                "50 % network and serialization",
                "20 % in cart (300 ns of it waiting for an instance)",
                "15 % sending to a queue",
                "15 % elsewhere",
            ]
        );
        assert_eq!(describe(&handlers[2..3], 0), ["100 % in ad"]);
        assert!(describe(&[share("ad", 0, 0)], 0).is_empty());
    }
}
