//! `cleave record --split MODULE -- COMMAND`: runs a program whose calls across one boundary make round trips to a peer.
//!
//! The last recording tells the modules and the owners of the tables. The rehearsal stores nothing, and leaves it as it is.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

use cleave_common::shutdown::Tasks;
use cleave_load::reports::rehearsal::RehearsalPlan;
use cleave_load_generator::recorder::nanos;
use cleave_load_predict::systems::{list, predict_files, read_summary};
use cleave_protocol::api::advice::SplitVerdict;
use cleave_protocol::api::predictions::{Prediction, PredictionRequest};
use cleave_protocol::format::plural;
use cleave_protocol::suggest;
use cleave_record::completion::is_machine_busy;
use cleave_record::folder::Folder;
use cleave_record::log::Log;
use cleave_record::modules::Project;
use cleave_record::peer::{Peer, Runtime};
use cleave_record::probes::ProbeService;
use cleave_record::program::Program;
use cleave_record::tracer_plan::TracerPlan;
use cleave_record::tracers::{self, Language};

use super::{RecordArgs, report, say};
use crate::cli::error::{Error, failed, usage};
use crate::cli::load::progress_sink;

const WITHOUT_RECORDING: &str = "There is no recording with these modules, so statements on the other side's tables are not \
                                 rehearsed. Record the application first.";

/// Returns the exit code of the program.
pub(super) async fn run(args: &RecordArgs, mut project: Project, temporary: &Path) -> Result<u8, Error> {
    let recorded = last_recording(args)?;
    match (&recorded.recording, args.split.first()) {
        (Some(summary), _) if args.modules.is_empty() => project.adopt(summary),
        (None, Some(name)) if args.modules.is_empty() => project.choose_around(name),
        _ => {}
    }
    let project = &project;
    let plan = plan(args, project, &recorded)?;
    if recorded.recording.is_none() {
        say(WITHOUT_RECORDING);
    }

    let folder = Folder::open(&temporary.join("rehearsal"), say)?;
    let mut log = Log::create(&folder.path, say)?;
    let probes = ProbeService::start(&temporary.join("probes"), say)?;
    let variables = tracers::install(
        temporary,
        project,
        &folder.path,
        &probes,
        Some(&TracerPlan::new(&plan, &recorded, &args.output)),
    )?;

    let was_busy = is_machine_busy().await;
    let program = Program::start(&args.command, variables, args.json)?;
    say(&format!(
        "rehearsing the split of {}; send requests that use it, until there are enough",
        list(&plan.split)
    ));
    let tasks = Tasks::default();
    let mut peers = BTreeMap::new();
    let code = program.wait(|| {
        log.read(project);
        for language in &log.wanted_peers {
            let start = || {
                let peer = start_peer(log.runtime(*language), temporary.to_owned(), folder.path.clone());
                tasks.spawn("rehearsal peer", peer)
            };
            peers.entry(*language).or_insert_with(start);
        }
        log.rehearsal.progress().iter().for_each(|sentence| say(sentence));
    });
    let code = code.await?;

    let mut servers = Vec::new();
    for peer in peers.into_values() {
        if let Ok(Some(Some(peer))) = peer.await {
            servers.push(peer.address.name);
        }
    }
    let mut summary = log.summary(log.without_crossing, 0);
    summary
        .warnings
        .extend(recorded.recording.is_none().then(|| WITHOUT_RECORDING.to_owned()));
    if was_busy || is_machine_busy().await {
        summary
            .warnings
            .push("Other programs kept the machine busy, so calls took longer than usual.".to_owned());
    }

    let shown = match log.rehearsal.report(plan, servers, summary.warnings, log.without_crossing) {
        Some(result) => report::show(args, &result.to_document(), &result),
        None => log.check_seen(project, summary.seen, code).map_err(Error::from).and_then(|()| {
            Err(failed!(
                "none of {} had a call across this boundary, so the split adds nothing to them; a route moves with \
                 its module, and middleware is copied",
                plural(summary.seen, "request", "requests")
            ))
        }),
    };
    if let Err(error) = shown {
        say(&error.to_string());
    }
    Ok(code)
}

/// Returns an empty prediction unless the last recording has the modules of the split.
fn last_recording(args: &RecordArgs) -> Result<Prediction, Error> {
    let summary = read_summary(&args.output)
        .map_err(Error::failed)?
        .unwrap_or_default();
    let is_known = |name: &String| summary.modules.iter().any(|module| module.name == *name);
    if !args.split.iter().all(is_known) || (!args.modules.is_empty() && args.modules != summary.patterns) {
        return Ok(Prediction::default());
    }
    predict_files(
        std::slice::from_ref(&args.output),
        &PredictionRequest::default(),
        &progress_sink(true),
    )
    .map_err(Error::failed)
}

fn plan(args: &RecordArgs, project: &Project, recorded: &Prediction) -> Result<RehearsalPlan, Error> {
    if let Some(name) = args.split.iter().find(|name| args.shared.contains(name)) {
        return Err(usage!("`{name}` cannot be both shared and split off"));
    }

    let modules = || project.choices.values().flat_map(|choice| &choice.modules);
    let known = BTreeSet::from_iter(modules().map(|module| module.name.as_str()));
    if let Some(name) = args
        .split
        .iter()
        .chain(&args.shared)
        .find(|name| !known.contains(name.as_str()))
    {
        let near = suggest(name, known.iter().copied()).map(|near| format!(" (did you mean `{near}`?)"));
        return Err(usage!(
            "the project has no module `{name}`{}; it has {}, and --modules names others",
            near.unwrap_or_default(),
            if known.is_empty() { "none".to_owned() } else { list(known) }
        ));
    }

    let layers = modules()
        .filter(|module| module.is_layer)
        .map(|module| &module.name);
    let libraries = recorded.splits.iter().filter(|row| {
        row.advice
            .as_ref()
            .is_some_and(|advice| advice.verdict == SplitVerdict::Library)
    });
    let mut shared = BTreeSet::from_iter(
        layers
            .chain(libraries.flat_map(|row| &row.names))
            .chain(&args.shared),
    );
    shared.retain(|name| !args.split.contains(name));
    Ok(RehearsalPlan {
        split: args.split.clone(),
        shared: shared.into_iter().cloned().collect(),
        delay_ns: args.delay.map_or(0, nanos),
    })
}

/// Tells the waiting tracers its port, which is 0 after a failure.
async fn start_peer(runtime: Runtime, tracers: PathBuf, folder: PathBuf) -> Option<Peer> {
    let peer = runtime.start_peer(&tracers).await;
    let port = peer.as_ref().map_or(0, |peer| peer.address.port);

    let file = folder.join(if runtime.language == Language::Python { "python.port" } else { "node.port" });
    let unfinished = file.with_extension("new");
    let written = fs::write(&unfinished, port.to_string()).and_then(|()| fs::rename(&unfinished, &file));

    let peer = written.map_err(|error| error.to_string()).and(peer);
    peer.map_err(|reason| say(&format!("cannot start the server for rehearsed calls: {reason}")))
        .ok()
}
