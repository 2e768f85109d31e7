//! What `cleave dev` prints about the queues of a project.

use super::{FREE_PORTS, api_address, counted_build, start_dev, write};
use crate::support::{Slot, cleave_in};

const QUEUES: &str = r#"
[handler.relay]
topics = ["news"]

[queue.requests]
handler = "relay"
backoff = "30s"

[queue.letters]
topic = "news"
handler = "relay"
"#;

#[test]
#[ignore = "needs components"]
fn only_a_consumer_that_is_not_being_built_is_missed() {
    let _slot = Slot::take();
    let project = tempfile::tempdir().unwrap();
    let root = project.path();
    let builds = [
        counted_build(root, "relay", "guests/message-relay"),
        counted_build(root, "other", "guests/message-relay"),
    ];
    let config = format!(
        "{}{QUEUES}[queue.skipped]\nhandler = \"other\"\n",
        builds.concat()
    );
    write(&root.join("cleave.toml"), config);

    let mut dev = start_dev(root, &[&["relay"][..], &FREE_PORTS[..]].concat());
    dev.wait_for_output("messages in `skipped` are not processed");
    api_address(&mut dev, "relay");
    let output = dev.output();
    assert!(!output.contains("`requests` are not processed"), "{output}");
}

#[test]
#[ignore = "needs components"]
fn rejected_message_is_printed_as_a_failure() {
    let _slot = Slot::take();
    let project = tempfile::tempdir().unwrap();
    let root = project.path();
    let config = counted_build(root, "relay", "guests/message-relay") + QUEUES;
    write(&root.join("cleave.toml"), config);
    let mut dev = start_dev(root, &FREE_PORTS);
    let server = format!("http://{}", api_address(&mut dev, "relay"));
    let publish = |text: &str| {
        cleave_in(root, &["queue", "publish", "requests", text, "--server", &server]).ok();
    };

    publish("hello");
    dev.wait_for_output(&format!("{server}/traces/"));
    assert!(!dev.output().contains("application: "), "{}", dev.output());

    publish("again");
    let error = dev.wait_for_output("application: ");
    assert_eq!(error.trim(), "not yet");
}
