//! `monolith` and `split` mean `together` and `apart` in each place that reads a placement.
//!
//! The form of the web UI has its test in `web-ui/src/load_form.rs`.

use std::fs;

use cleave_protocol::api::placement::Mode;
use cleave_protocol::url::encode;
use serde_json::{Value, json};

use crate::mcp::Agent;
use crate::support::{CommandOutput, Home, Req, cleave_in, wait_for};

const WORDS: [(&str, Mode); 2] = [("monolith", Mode::Together), ("split", Mode::Apart)];

/// Runs a command in the node's data directory.
fn run(home: &Home, line: &str) -> CommandOutput {
    let line = format!("{line} --server {}", home.url());
    cleave_in(&home.data(), &Vec::from_iter(line.split(' ')))
}

#[test]
fn words_change_the_placement() {
    let rules = "[placement]\nmode = \"split\"\n";
    let home = Home::with(&["catalog"])
        .rules(rules)
        .placement("monolith+codec")
        .start();
    assert_eq!(home.placement().file.mode, Mode::Apart);
    assert_eq!(home.placement().desired.to_string(), "together+codec");
    home.place_apart();

    let by_command = |word: &str| {
        let placed = run(&home, &format!("place {word}")).ok();
        let progress = placed
            .stderr
            .lines()
            .filter(|line| !line.starts_with("temporary"));
        assert_eq!(progress.count(), 1, "{placed:?}");
    };
    let with_suffix = |word: &str| drop(run(&home, &format!("place {word}+fastest")).ok());
    let by_file = |word: &str| {
        fs::write(home.data().join("next.toml"), rules.replace("split", word)).expect("a file");
        by_command("next.toml");
    };
    let by_api = |word: &str| drop(home.place(&json!({ "mode": word })));
    let by_agent = |word: &str| {
        let mut agent = Agent::connect(&home, &["--allow-writes"]);
        let (text, failed) = agent.call("place", &json!({ "placement": word }));
        assert!(!failed, "{text}");
    };
    let ways: [&dyn Fn(&str); 5] = [&by_command, &with_suffix, &by_file, &by_api, &by_agent];
    for place in ways {
        for (word, mode) in WORDS {
            place(word);
            assert_eq!(home.placement().desired.mode, mode, "{word}");
        }
    }

    // A folder is no placement, but a file keeps its meaning.
    fs::create_dir(home.data().join("monolith")).expect("a folder");
    fs::write(home.data().join("split"), "[placement]\nmode = \"together\"\n").expect("a file");
    for word in ["monolith", "split"] {
        by_command(word);
        assert_eq!(home.placement().desired.mode, Mode::Together, "{word}");
    }
}

#[test]
fn words_select_traces_predictions_and_measurements() {
    let home = Home::shop().start();
    for (word, mode) in WORDS {
        home.place(&json!({ "mode": mode }));
        check_searches(&home, word, mode);
    }

    wait_for("enough stored requests for a prediction", || {
        for _ in 0..20 {
            home.ingress.send(Req::get("/"));
        }
        let predicted = run(&home, "predict --placement together");
        (predicted.code == Some(0)).then_some(()).ok_or(predicted.stderr)
    });
    for (word, _) in WORDS {
        run(&home, &format!("predict --placement {word}+fastest")).ok();
    }
    let (text, failed) =
        Agent::connect(&home, &[]).call("compare_placements", &json!({ "placement": "monolith" }));
    assert!(!failed, "{text}");

    // The refusal of the last threshold shows how the other arguments were read, without a measurement.
    let load =
        "load --compare monolith+codec,split --threshold split.p99<1s --threshold monolith+codec.p99<1s";
    let refused = run(&home, &format!("{load} --threshold xyz.p99<1s")).failed(2);
    for part in ["`xyz`", "the placements are together+codec, apart"] {
        assert!(refused.stderr.contains(part), "{refused:?}");
    }
}

/// Checks that each search for the word finds a trace of the current placement, and none for the other word does.
fn check_searches(home: &Home, word: &str, mode: Mode) {
    let id = wait_for("a trace of the placement", || {
        home.ingress.send(Req::get("/"));
        let traces: Vec<Value> = home.api.list(&format!("/api/v1/traces?placement={mode}"));
        let id = traces.last().and_then(|trace| trace["trace_id"].as_str());
        let id = id.ok_or_else(|| "there is none".to_owned())?;

        // The span of the ingress ends last, and can be stored after the others.
        let of_ingress = home
            .api
            .get::<Value>("/jaeger/api/traces?service=ingress&limit=200");
        let is_complete = of_ingress.to_string().contains(id.trim_start_matches('0'));
        is_complete
            .then(|| id.to_owned())
            .ok_or_else(|| format!("{id} lacks its root"))
    });

    for (searched, _) in WORDS {
        let query = encode(&format!("{{ placement = {searched} }}"));
        let attribute = encode(&format!("{{ span.cleave.placement = \"{searched}\" }}"));
        let tags = encode(&json!({ "cleave.placement": searched }).to_string());
        for path in [
            format!("/api/v1/traces?placement={searched}"),
            format!("/api/v1/traces?q={query}"),
            format!("/tempo/api/search?q={attribute}"),
            format!("/jaeger/api/traces?service=ingress&tags={tags}"),
        ] {
            let found = home.api.get::<Value>(&format!("{path}&limit=200")).to_string();
            assert_eq!(
                found.contains(id.trim_start_matches('0')),
                searched == word,
                "{path}: {found}"
            );
        }
    }
}
