//! `cleave wit`: writes the WIT with which handlers call gRPC services.

use std::path::PathBuf;

use clap::Args;
use cleave_grpc::{proto_file, wit};
use cleave_protocol::InterfaceName;

use super::error::{Error, failed};
use super::output::{eprint_line, print};

/// Arguments of `cleave wit`.
#[derive(Debug, Args)]
#[command(after_help = "\
Each service becomes an interface. Name it in a section [service.NAME] of cleave.toml, with the service's address.
Keep the comment on the interface `types`: Cleave reads the protobuf field numbers from it.

EXAMPLES:
  cleave wit stock.proto > wit/deps/stock.wit
  cleave wit -I vendor --package acme:shop cart.proto orders.proto")]
pub(super) struct WitArgs {
    /// Files with the services (`.proto`)
    #[arg(value_name = "FILE", required = true)]
    files: Vec<PathBuf>,

    /// Extra folder to search for imports, besides each file's folder and its parents; can be repeated
    #[arg(long, short = 'I', value_name = "FOLDER")]
    include: Vec<PathBuf>,

    /// Name of the WIT package [default: from the package of the first service]
    #[arg(long, value_name = "NAMESPACE:NAME", value_parser = package)]
    package: Option<String>,

    /// Parameter that each function gets, for `parameter:NAME` in `metadata` of the service; can be repeated
    #[arg(long, value_name = "NAME")]
    parameter: Vec<String>,
}

fn package(text: &str) -> Result<String, &'static str> {
    let (name, version) = text.split_at(text.find('@').unwrap_or(text.len()));
    let interface = InterfaceName::parse(&format!("{name}/types{version}"));
    interface
        .map(|_| text.to_owned())
        .or(Err("write it as `acme:stock` or `acme:stock@1.0.0`"))
}

pub(super) fn run(args: &WitArgs) -> Result<(), Error> {
    let (descriptors, files) = proto_file::read_all(&args.files, &args.include).map_err(Error::failed)?;
    let options = wit::Options {
        files: &files,
        package: args.package.as_deref(),
        parameters: &args.parameter,
    };
    let failed = |reason| failed!("cannot write the WIT of `{}`: {reason}", files.join("`, `"));
    let (text, left_out) = wit::generate(&descriptors, &options).map_err(failed)?;
    for note in left_out {
        eprint_line(&format!("note: {note}"));
    }
    print(&text)
}
