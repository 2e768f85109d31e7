//! Answers from a recording: in the terminal, as a page, in a browser, and against a baseline.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use cleave_config::Config;
use cleave_load_predict::document::describe;
use cleave_load_predict::systems::predict_files;
use cleave_node::dev::{self, DevNode, RECORDING_LINK};
use cleave_node::quoted;
use cleave_protocol::api::predictions::{Prediction, PredictionRequest};
use cleave_protocol::format::shell_word;
use cleave_record::baseline::{self, Baseline};
use cleave_record::modules::Project;
use cleave_report::document::Document;
use serde::Serialize;

use super::{OUTPUT_DEFAULT, RecordArgs, say};
use crate::cli::error::{Error, failed};
use crate::cli::load::{document_text, progress_sink};
use crate::cli::output::{print, print_json, write_file};
use crate::cli::predict::usage_or_failure;
use crate::cli::{Remote, trace};

pub(super) fn predict(args: &RecordArgs, recording: &Path) -> Result<Prediction, Error> {
    let request = PredictionRequest {
        split: args.split.clone(),
        merge: Vec::from_iter((args.split.len() > 1).then(|| args.split.clone())),
        shared: args.shared.clone(),
        ..PredictionRequest::default()
    };
    predict_files(&[recording.to_owned()], &request, &progress_sink(args.json)).map_err(usage_or_failure)
}

/// Does with a prediction what the arguments ask.
pub(super) fn answer(
    args: &RecordArgs,
    prediction: &Prediction,
    baseline: Option<&Baseline>,
) -> Result<(), Error> {
    let mut document = describe(prediction);
    let output = (args.output != Path::new(OUTPUT_DEFAULT)).then(|| format!(" -o {}", quoted(&args.output)));
    let output = output.unwrap_or_default();
    let only_module = module_with_all_routes(prediction);
    if let Some(name) = only_module.filter(|_| {
        prediction
            .recording
            .iter()
            .all(|summary| summary.patterns.is_empty())
    }) && let Some(pattern) = Project::find(&[])?.finer_pattern(&args.output)
    {
        document.warnings.push(format!(
            "{name} has all recorded routes. Record other features too, or divide it: cleave record --modules {}{output}",
            shell_word(&pattern)
        ));
    }
    if let Some(command) = prediction
        .measure_with
        .as_ref()
        .filter(|_| document.next.is_some())
        .and_then(|command| command.strip_suffix(" -- COMMAND"))
    {
        document.next = Some(format!("Measure it: {command}{output} -- COMMAND"));
    }
    write_page(args, &document)?;

    if let Some(first) = prediction.splits.first().filter(|_| !args.details) {
        let name = shell_word(&first.names.join(","));
        document.next = Some(format!("The work list: cleave record --split {name}{output}"));
    }
    // A check has an answer of its own.
    if baseline.is_none() || args.json || args.details {
        print_answer(args, &document, prediction)?;
    }

    if let Some(file) = &args.save_baseline {
        baseline::save(prediction, file, say)?;
        if let Some(name) = only_module {
            say(&format!(
                "warning: `{name}` has all recorded routes, so the baseline can miss dependencies between them; divide it \
                 with --modules, and save the baseline again"
            ));
        }
    }
    if let Some(baseline) = baseline {
        baseline.check(prediction, &args.output, &progress_sink(true), say)?;
    }
    Ok(())
}

fn module_with_all_routes(prediction: &Prediction) -> Option<&String> {
    let single = prediction.splits.iter().filter(|row| row.names.len() == 1);
    let routes = single.filter_map(|row| Some((row.names.first()?, row.advice.as_ref()?.operations.len())));
    match Vec::from_iter(routes.filter(|(_, routes)| *routes > 0))[..] {
        [(name, 2..)] => Some(name),
        _ => None,
    }
}

pub(super) fn show(args: &RecordArgs, document: &Document, json: &impl Serialize) -> Result<(), Error> {
    print_answer(args, document, json)?;
    write_page(args, document)
}

fn print_answer(args: &RecordArgs, document: &Document, json: &impl Serialize) -> Result<(), Error> {
    if args.json {
        print_json(json)
    } else {
        print(&document_text(document, args.details))
    }
}

fn write_page(args: &RecordArgs, document: &Document) -> Result<(), Error> {
    args.html
        .as_ref()
        .map_or(Ok(()), |file| Ok(write_file(file, document.to_html())?))
}

/// Shows the recording in the web UI of a new node, until Ctrl-C.
pub(super) async fn serve(recording: &Path, data: PathBuf) -> Result<(), Error> {
    let link = data.join(RECORDING_LINK);
    std::fs::create_dir_all(&data)
        .and_then(|()| std::os::unix::fs::symlink(recording.canonicalize()?, &link))
        .map_err(Error::writing(&link))?;

    cleave_common::open_files::raise_limit();
    let free_port = Some(SocketAddr::from(([127, 0, 0, 1], 0)));
    let node = DevNode {
        data,
        config: Config::default(),
        placement: None,
        handlers: Vec::new(),
        chosen: Vec::new(),
        with_shop: false,
        ui: free_port,
        ingress: free_port,
        open: false,
    };
    let show = async |address| {
        let remote = Remote {
            server: format!("http://{address}"),
            json: false,
        };
        let map = trace::import_for_map(&remote, recording).await?;
        say(&format!("the map is at {map} until Ctrl-C"));
        cleave_node::open_browser(map).await;
        std::future::pending().await
    };
    dev::run(node, show)
        .await
        .map_err(|error| failed!("cannot show the recording: {error:#}"))?
        .unwrap_or(Ok(()))
}
