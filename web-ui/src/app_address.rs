//! How the user's browser reaches the application.
//!
//! On Kubernetes, the node knows only the name of the Service, which no browser can resolve. There the pages show no
//! link, but the command of the manual that forwards a port.

use cleave_protocol::api::handlers::{NextStep, NextStepKind};

/// The status does not have the namespace, so this is the default one.
const FORWARD_COMMAND: &str = "kubectl --namespace cleave port-forward service/cleave 8080:80";
/// Address of the application while [`FORWARD_COMMAND`] runs.
const FORWARDED_ADDRESS: &str = "127.0.0.1:8080";

/// Returns the sentence that replaces the link to the application on Kubernetes.
pub fn forward_hint() -> String {
    format!(
        "To open the app, {} open `http://{FORWARDED_ADDRESS}/`.",
        forward_first()
    )
}

/// Returns a step for a user outside of the Kubernetes cluster.
pub fn forwarded_step(step: &NextStep) -> NextStep {
    let url = step.code.as_deref().filter(|_| step.kind == NextStepKind::Open);
    let Some((scheme, rest)) = url.and_then(|url| url.split_once("://")) else {
        return step.clone();
    };

    let path = rest.split_once('/').map_or("", |(_, path)| path);
    NextStep {
        kind: step.kind,
        text: format!("{} {}", forward_first(), step.text),
        code: Some(format!("{scheme}://{FORWARDED_ADDRESS}/{path}")),
    }
}

fn forward_first() -> String {
    format!("run `{FORWARD_COMMAND}` with your namespace, then")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn step(kind: NextStepKind, code: &str) -> NextStep {
        NextStep {
            kind,
            text: "try it".to_owned(),
            code: Some(code.to_owned()),
        }
    }

    #[test]
    fn addresses_of_the_service_become_those_of_the_forwarded_port() {
        for (url, expected) in [
            ("http://cleave/", "http://127.0.0.1:8080/"),
            ("ws://cleave/~chat/room", "ws://127.0.0.1:8080/~chat/room"),
        ] {
            let forwarded = forwarded_step(&step(NextStepKind::Open, url));

            assert_eq!(forwarded.code.as_deref(), Some(expected));
            assert!(forwarded.text.contains("port-forward service/cleave 8080:80"));
            assert!(forwarded.text.ends_with("then try it"));
        }
    }

    #[test]
    fn other_steps_keep_their_urls() {
        let command = step(NextStepKind::Command, "cleave call fetch get http://example.org/");

        assert_eq!(forwarded_step(&command), command);
    }
}
