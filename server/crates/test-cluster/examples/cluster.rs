//! Runs the cluster of the tests for work by hand. Without arguments, it prints its usage.

#![expect(clippy::print_stdout, reason = "it is a command")]

use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::{env, fs, io, thread};

use anyhow::{Result, bail};
use cleave_test_cluster::{Cluster, Folder, SERVICE_ADDRESS};

const USAGE: &str = "\
run `cargo run --example cluster -- …` as root, with one of these:
  up FOLDER PROGRAMS          run a cluster until Ctrl-C; PROGRAMS is a folder such as target/kubernetes/bin
  image FOLDER NAME CLEAVE    build an image with this binary, the Dockerfile on standard input, and the files here
  exec FOLDER POD COMMAND…    run a command in a pod, such as `cleave status`
  kill FOLDER POD             kill the container of a pod";

fn main() -> Result<()> {
    let arguments: Vec<String> = env::args().skip(1).collect();
    let arguments: Vec<&str> = arguments.iter().map(String::as_str).collect();
    let open = |folder: &str| Folder::open(Path::new(folder));

    match arguments.as_slice() {
        ["up", folder, programs] => {
            let programs = fs::canonicalize(programs)?;
            cleave_test_cluster::run(&programs, &open(folder)?, |cluster| serve(cluster, &programs));
            Ok(())
        }
        ["image", folder, name, cleave] => {
            let dockerfile = io::read_to_string(io::stdin())?;
            open(folder)?.add_image(name, Path::new(cleave), &dockerfile, Path::new("."))
        }
        ["exec", folder, pod, program, rest @ ..] => {
            let mut command = open(folder)?.exec(pod, program)?;
            Err(command.args(rest).exec().into())
        }
        ["kill", folder, pod] => open(folder)?.kill(pod),
        _ => bail!(USAGE),
    }
}

/// Says how to use the cluster, and never returns.
fn serve(cluster: &Cluster, programs: &Path) {
    let thread = fs::read_link("/proc/thread-self").expect("this is Linux");
    println!(
        "The cluster runs. To use kubectl, cleave or curl in its network:\n  \
         export KUBECONFIG={} PATH={}:$PATH\n  \
         nsenter --net=/proc/{}/ns/net COMMAND\n\
         There, the Service `cleave` is http://{SERVICE_ADDRESS}, and each pod has its address.\n\
         The log of a pod is {}.",
        cluster.folder.kubeconfig().display(),
        programs.display(),
        thread.display(),
        cluster.folder.log("POD").display(),
    );

    loop {
        thread::park();
    }
}
