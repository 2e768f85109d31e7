//! The forms of `cleave predict` that report on boundaries: for trace files, for stored traces of other systems, and the
//! ranking of handlers.

use std::time::Duration;

use cleave_common::clock::Clock;
use cleave_load_generator::recorder::nanos;
use cleave_load_predict::document::describe;
use cleave_load_predict::handlers::ranking::{Advice, advise};
use cleave_load_predict::systems::{Credentials, SpanSet, predict_files, predict_url};
use cleave_protocol::InvalidInput;
use cleave_protocol::api::endpoints;
use cleave_protocol::api::predictions::{Prediction, PredictionRequest};

use super::{AGE_DEFAULT, PredictArgs, prediction, show, write_file};
use crate::cli::error::{ApiError, Error, failed, usage};
use crate::cli::load::{interruptible, progress_sink};
use crate::cli::output::{eprint_line, print_json};
use crate::cli::split::Deployment;
use crate::cli::to_ms;

/// Time that a node may need for a prediction.
const WORK_TIME: Duration = Duration::from_secs(120);

fn request(args: &PredictArgs) -> PredictionRequest {
    let now_ms = Clock::system().now_ms();
    let time_ms = |age: Duration| now_ms.saturating_sub(to_ms(age));
    PredictionRequest {
        merge: args
            .merge
            .iter()
            .map(|group| group.split(',').map(str::to_owned).collect())
            .collect(),
        split: args.split.clone(),
        by: args.by.clone(),
        call_cost_ns: args.call_cost.map(nanos),
        seed: args.seed.map_or(0, u64::from),
        since: args.since.map(time_ms),
        until: args.until.map(time_ms),
        batch: args.batch.clone(),
        shared: args.shared.clone(),
        proxies: args.proxy.clone(),
        filter: args.filter.clone(),
    }
}

/// Fails if the names of the arguments are invalid for any system.
pub(super) fn check(args: &PredictArgs) -> Result<(), Error> {
    SpanSet::new(&request(args))?;
    Ok(())
}

/// Predicts from the files or the URL of `--traces`.
pub(super) async fn from_files(args: &PredictArgs) -> Result<Prediction, Error> {
    let sink = progress_sink(args.remote.json);
    let mut texts = args.traces.iter().filter_map(|path| path.to_str());
    let predicted = match texts.find(|text| text.starts_with("http://") || text.starts_with("https://")) {
        None => predict_files(&args.traces, &request(args), &sink),
        Some(url) if args.traces.len() == 1 => {
            let credentials = Credentials::read(|name| std::env::var(name).ok())?;
            predict_url(url, &credentials, &request(args), &sink).await
        }
        Some(_) => {
            return Err(usage!("`--traces` takes either one URL or files"));
        }
    };
    predicted.map_err(usage_or_failure)
}

pub(crate) fn usage_or_failure(error: anyhow::Error) -> Error {
    match error.downcast::<InvalidInput>() {
        Ok(invalid) => Error::Usage(invalid.reason),
        Err(error) => error.into(),
    }
}

/// Lets the node predict from the traces of other systems that it stores.
pub(super) async fn from_stored(args: &PredictArgs) -> Result<Prediction, Error> {
    let client = args.remote.client().waiting(WORK_TIME);
    match client.send(&endpoints::PREDICTIONS, &request(args)).await {
        Ok(prediction) if prediction.spans > 0 || !prediction.notes.is_empty() => Ok(prediction),
        Ok(_) => Err(failed!(
            "the node stores no traces of other systems{}; import some with `cleave trace --import PATH`, or read files \
             with `--traces PATH`",
            if args.since.is_some() { " of this age" } else { "" }
        )),
        Err(ApiError::Refused(problem)) if problem.code == "invalid" => Err(Error::Usage(problem.detail)),
        Err(error) => Err(error.into()),
    }
}

/// Ranks the boundaries between the handlers of a node, and writes the proposed placement.
pub(super) async fn of_handlers(args: &PredictArgs, deployment: &Deployment) -> Result<Prediction, Error> {
    let advice = Advice {
        predict: prediction(args, deployment)?,
        age_max: args.since.unwrap_or(AGE_DEFAULT),
        bound: deployment.bound_pairs(),
        processes: args.processes.map(usize::from),
    };
    let sink = progress_sink(args.remote.json);
    let advised = interruptible(async |stop| advise(&advice, stop, &sink).await).await?;
    if let Some(placement) = &advised.placement {
        deployment.nodes(placement).map_err(Error::failed)?;
        if let Some(path) = &args.output {
            write_file(path, format!("[placement]\n{}", placement.to_toml()))?;
            let path = cleave_protocol::format::shell_word(&path.to_string_lossy());
            eprint_line(&format!(
                "wrote the placement; apply it with `cleave place {path}`"
            ));
        }
    }

    let status = args.remote.client().fetch(&endpoints::STATUS).await?;
    Ok(Prediction {
        build: Some(status.build),
        ..advised
    })
}

/// Writes the report as the arguments ask.
pub(super) fn report(args: &PredictArgs, prediction: &Prediction) -> Result<(), Error> {
    show(args, &describe(prediction), || print_json(prediction))
}
