//! `cleave record`: runs a Python or Node.js program with a tracer, and ranks the splits of its modules.
//!
//! Invariants: once the program has started, its exit code is that of the command. Only the program and the answer write
//! to standard output.
//!
//! Not here: the tracers (`server/tracers`) and the prediction (`cleave-load-predict`).

mod call_costs;
mod folder;
mod log;
mod modules;
mod probes;
mod program;
mod tracers;

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use clap::Args;
use cleave_load_predict::document::describe;
use cleave_load_predict::systems::list;
use cleave_node::config::Config;
use cleave_node::demo::DataDirectory;
use cleave_node::dev::{self, DevNode};
use cleave_node::quoted;
use cleave_os::system;
use cleave_protocol::api::predictions::PricedEdgeKind;
use cleave_protocol::format::{plural, shell_word};

use self::folder::Folder;
use self::log::Log;
use self::modules::Project;
use self::probes::ProbeService;
use self::program::Program;
use super::error::{Error, failed};
use super::output::{eprint_line, print, print_json};
use super::predict::{self, PredictArgs};
use super::{Remote, run_multi_threaded, trace};

/// Number of modules from which a prediction does not name all.
const REPORTED_MAX: usize = 100;

/// Arguments of `cleave record`.
#[derive(Debug, Args)]
#[command(after_help = "\
The program needs no change and no package. Send it requests or jobs and stop it with Ctrl-C, or record its tests.
Cleave then prints what each module would cost as a service of its own.

The recording has names, times, sizes and statements, but no values. It keeps the newest 256 MiB.

EXAMPLES:
  cleave record -- python manage.py runserver
  cleave record -- pytest
  cleave record --open -- npm start
  cleave record --modules shop/cart,pay=shop/billing -- flask run

EXIT CODES: that of the program, or 128 + N after its end by signal N · 126 or 127 it cannot be started · 1 failed before
its start · 2 usage")]
pub struct RecordArgs {
    /// Folders or files that are the modules [default: the folders where the project branches]
    #[arg(
        long,
        value_name = "[NAME=]PATH,…",
        value_delimiter = ',',
        requires = "command"
    )]
    modules: Vec<String>,

    /// Folder of the recording; a successful one replaces the earlier one
    #[arg(long, short, value_name = "DIR", default_value = "cleave-recording")]
    output: PathBuf,

    /// Afterwards show the recording in a browser, until Ctrl-C; without COMMAND, show the last recording
    #[arg(long)]
    open: bool,

    /// Print the whole report, instead of one screen
    #[arg(long, requires = "command")]
    details: bool,

    /// Print JSON, for scripts; the output of the program then goes to standard error
    #[arg(long, requires = "command")]
    json: bool,

    /// The program and its arguments
    #[arg(
        value_name = "COMMAND",
        required_unless_present = "open",
        trailing_var_arg = true
    )]
    command: Vec<OsString>,
}

/// Runs the command.
pub(super) fn run(args: &RecordArgs) -> ExitCode {
    let Ok(temporary) = DataDirectory::open(None) else {
        say("cannot create a temporary directory; set TMPDIR to a writable one");
        return ExitCode::FAILURE;
    };
    run_multi_threaded(async {
        let recorded = Box::pin(record(args, temporary.path())).await;
        ExitCode::from(recorded.unwrap_or_else(|error| {
            say(&error.to_string());
            error.exit_code()
        }))
    })
}

/// Returns the exit code of the program.
async fn record(args: &RecordArgs, temporary: &Path) -> Result<u8, Error> {
    if args.command.is_empty() {
        return open_last(&args.output, temporary).await.map(|()| 0);
    }

    let project = Project::find(&args.modules)?;
    let mut folder = Folder::open(&args.output)?;
    let mut log = Log::create(&folder.path)?;
    let probes = ProbeService::start(&temporary.join("probes"))?;
    let variables = tracers::install(temporary, &project, &folder.path, &probes)?;

    let program = Program::start(&args.command, variables, args.json)?;
    let code = program.wait(|| {
        log.read(&project);
        folder.limit_size();
    });
    let code = code.await?;
    let mut outcome = answer(args, &project, &mut folder, &log, temporary).await;
    if args.open && outcome.is_ok() {
        outcome = serve(&folder.path, temporary.join("data")).await;
    }
    if let Err(error) = outcome {
        say(&error.to_string());
    }
    Ok(code)
}

/// Shows the recording that a folder has, and leaves it as it is.
async fn open_last(recording: &Path, temporary: &Path) -> Result<(), Error> {
    if folder::files(recording).is_empty() {
        return Err(failed!(
            "`{}` has no recording; make one with `cleave record -- COMMAND`, or name its folder with --output",
            recording.display()
        ));
    }
    serve(recording, temporary.join("data")).await
}

/// Completes the recording, and prints the ranking.
async fn answer(
    args: &RecordArgs,
    project: &Project,
    folder: &mut Folder,
    log: &Log,
    tracers: &Path,
) -> Result<(), Error> {
    if log.interpreters.is_empty() {
        return Err(failed!(
            "no Python or Node.js process loaded a module of `{}`; run the command in the program's project, or name \
             its folders with --modules. The program must inherit PYTHONPATH or NODE_OPTIONS, which containers and \
             `python -I` prevent",
            project.root.display()
        ));
    }
    complete(folder, log, tracers, &project.root).await?;

    let report = |path: &Path| PredictArgs::for_folder(path, args.details, args.json);
    let mut prediction = predict::from_files(&report(&folder.path)).await?;
    let entered = BTreeSet::from_iter(prediction.modules.iter().map(|module| module.name.as_str()));
    // One module that the user names has a boundary to the rest of the program.
    let has_boundary = entered.len() > 1 || !args.modules.is_empty();
    if !has_boundary
        || !prediction
            .edges
            .iter()
            .any(|edge| edge.kind == PricedEdgeKind::Module)
    {
        return Err(failed!(
            "the recording has no call from one module to another; record requests that use more of the program, or \
             name smaller parts with --modules"
        ));
    }
    folder.replace_earlier()?;

    let known = log
        .interpreters
        .keys()
        .flat_map(|language| project.names(*language));
    let missing = BTreeSet::from_iter(known.filter(|name| !entered.contains(name)));
    let note = (!missing.is_empty() && entered.len() < REPORTED_MAX).then(|| {
        format!(
            "Not known, because the recording never entered them: {}.",
            list(missing.iter().copied())
        )
    });
    prediction.notes.extend(note.clone());
    let mut document = describe(&prediction);
    document.summary.splice(..0, note);
    predict::show(&report(&args.output), &document, || print_json(&prediction))?;
    if args.json {
        return Ok(());
    }
    let names = prediction.splits.first().map_or(&[][..], |split| &split.names);
    let cheapest = match names {
        [] => "NAME".to_owned(),
        [name] => shell_word(name),
        cycle => format!("{0} --merge {0}", shell_word(&cycle.join(","))),
    };
    let command = format!("cleave predict --traces {}", quoted(&args.output));
    print(&format!(
        "\nNext:\n  {command} --split {cheapest}\n  {command} --details\n"
    ))
}

/// Adds the costs of calls and the summary. Fails if the recording has no request.
async fn complete(folder: &Folder, log: &Log, tracers: &Path, root: &Path) -> Result<(), Error> {
    let mut summary = log.summary(folder.requests(), folder.deleted);
    if summary.seen == 0 {
        return Err(failed!(
            "the program ended before any request, job or test was seen; send it requests before you stop it, or \
             record its tests. If you did, the tracer does not know its server, queue or test runner"
        ));
    }
    if summary.kept == 0 {
        return Err(failed!(
            "{} came, but no call was seen: {} matched no route, and {} ran no function of a module; name the \
             folders of their code with --modules",
            plural(summary.seen, "request", "requests"),
            summary.without_route,
            summary.without_module
        ));
    }

    if is_machine_busy().await {
        let warning = "Other programs kept the machine busy, so the measured cost of a call is too high.";
        summary.warnings.push(warning.to_owned());
    }
    let mut costs = BTreeMap::new();
    for &language in log.interpreters.keys() {
        let measured = call_costs::measure(language, log, tracers, root).await;
        if let Err(reason) = &measured {
            say(&format!(
                "cannot measure a call in {language}: {reason}; state its cost with `cleave predict --call-cost`"
            ));
        }
        costs.insert(language, measured.unwrap_or_default());
    }

    folder.add_attributes(&costs, &summary.warnings)?;
    folder.add_summary(&summary)
}

/// Returns true if fewer than the two cores are free that a call needs for its client and its server.
async fn is_machine_busy() -> bool {
    let before = system().machine_time();
    tokio::time::sleep(Duration::from_millis(300)).await;
    before.zip(system().machine_time()).is_some_and(|(before, now)| {
        let share = (now.busy_seconds - before.busy_seconds) / (now.total_seconds - before.total_seconds);
        let cores = std::thread::available_parallelism().map_or(1, usize::from) as f64;
        share > 0.4 && (1.0 - share) * cores < 2.0
    })
}

/// Shows the recording on the map of a new node, until Ctrl-C.
async fn serve(recording: &Path, data: PathBuf) -> Result<(), Error> {
    cleave_common::open_files::raise_limit();
    let free_port = Some(SocketAddr::from(([127, 0, 0, 1], 0)));
    let node = DevNode {
        data,
        config: Config::default(),
        placement: None,
        handlers: Vec::new(),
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

/// Writes to standard error, which the program shares.
fn say(text: &str) {
    if !text.is_empty() {
        eprint_line(&format!("cleave record: {text}"));
    }
}
