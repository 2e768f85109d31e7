//! `Job`: work on a foreign file, in a process of its own with limits of memory and CPU time.
//!
//! A file of a kilobyte can make a parser or a compiler allocate without end, and no thread can be stopped. So this program
//! starts itself, writes the file to the standard input of that process, and reads the result from its standard output. The
//! process ends with the end of its input, so it does not outlive a cancelled request or a killed node.
//!
//! Only a program that calls [`serve_if_asked`] can be such a process. Others, which are tests and benchmarks, run their
//! jobs themselves, without limits.

use std::io::{self, Read, Write as _};
use std::num::NonZeroUsize;
use std::os::unix::process::{CommandExt as _, ExitStatusExt as _};
use std::process::{Child, Command, ExitCode, ExitStatus, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{self, Receiver, RecvTimeoutError};
use std::thread;
use std::time::{Duration, Instant};

use cleave_os::system;
use cleave_protocol::limits::format_size;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tokio_util::sync::CancellationToken;

/// The first argument of the process of a job.
const ARGUMENT: &str = "--job";
/// The deadline of a process that gets no CPU time. A busy machine must not reject a good file, so it is far away.
pub const DURATION_MAX: Duration = Duration::from_secs(60 * 60);
/// The interval at which the waiting thread looks for a cancellation.
const CHECK_INTERVAL: Duration = Duration::from_millis(20);
/// The maximum number of threads of a job. Each needs memory, and the limit must hold on every machine.
const THREADS_MAX: usize = 16;
/// The stack of a job. It is smaller than those of the node, so that the node can repeat whatever a job has survived.
const STACK_BYTES: usize = 3 << 19;
/// The increment of the nice value. Calls have priority on a busy machine.
const NICE_INCREMENT: i32 = 5;
/// The length to which the error of a job is cut, in bytes.
const MESSAGE_BYTES_MAX: u64 = 4 << 10;
/// What Rust, Wasmtime and the operating system say if an allocation fails.
const OUT_OF_MEMORY: [&str; 3] = ["memory allocation of", "out of memory", "Cannot allocate memory"];

static CAN_START_ITSELF: AtomicBool = AtomicBool::new(false);

/// A function from the bytes of a file to a result or an error message.
pub struct Job {
    pub name: &'static str,
    pub work: fn(&[u8]) -> Result<Vec<u8>, String>,
}

/// What a job may use.
#[derive(Debug, Clone, Copy)]
pub struct Budget {
    memory_bytes: u64,
    cpu_seconds: u64,
}

/// The reason why a job has no result.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The job's own error.
    #[error("{0}")]
    Failed(String),
    #[error("it needs more than {} of memory", format_size(*.0))]
    Memory(u64),
    #[error("it needs more than {0} s of CPU time")]
    CpuTime(u64),
    #[error("it has not ended within {} s", DURATION_MAX.as_secs())]
    Deadline,
    #[error("it was cancelled")]
    Cancelled,
    #[error("its process has ended with {status}: {message}")]
    Crashed { status: ExitStatus, message: String },
    #[error("its process cannot be run: {0}")]
    Process(#[from] io::Error),
}

impl Error {
    pub fn remedy(&self) -> &'static str {
        match self {
            Self::Memory(_) | Self::CpuTime(_) => {
                "build it with optimization, or with fewer and smaller components, types and functions"
            }
            Self::Failed(_) => "build it again with a current toolchain",
            Self::Deadline | Self::Cancelled | Self::Crashed { .. } | Self::Process(_) => {
                "check that the machine has free memory and CPU time, and deploy it again"
            }
        }
    }
}

impl Budget {
    /// Creates a budget. It leaves a quarter of the machine's memory to the node.
    pub fn new(memory_bytes: u64, cpu_seconds: u64) -> Self {
        let machine = system().machine_memory();
        let available_bytes = machine.map_or(u64::MAX, |memory| memory.total_bytes / 4 * 3);
        Self {
            memory_bytes: memory_bytes.min(available_bytes) >> 20 << 20,
            cpu_seconds,
        }
    }

    /// Limits this process.
    fn apply(self) {
        for (resource, limit) in [
            (Resource::Data, self.memory_bytes),
            (Resource::Cpu, self.cpu_seconds),
            (Resource::Core, 0),
        ] {
            let present = getrlimit(resource);
            let current = Some(present.current.map_or(limit, |lower| lower.min(limit)));
            // Some systems have no limit of memory. The others still apply there.
            let _ = setrlimit(resource, Rlimit { current, ..present });
        }
    }
}

impl Job {
    /// Runs the job until it ends, exceeds its budget or is cancelled. Blocks.
    pub fn run(&self, input: &[u8], budget: Budget, cancelled: &CancellationToken) -> Result<Vec<u8>, Error> {
        if !CAN_START_ITSELF.load(Ordering::Relaxed) {
            return (self.work)(input).map_err(Error::Failed);
        }

        let numbers = [input.len() as u64, budget.memory_bytes, budget.cpu_seconds];
        let mut process = Command::new(system().own_executable()?)
            .arg0("cleave")
            .args([ARGUMENT, self.name])
            .args(numbers.map(|number| number.to_string()))
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()?;
        let exchanged = exchange(&mut process, input, cancelled);
        let status = process.wait()?;
        let (output, message) = exchanged?;

        match status.code() {
            Some(0) => Ok(output),
            _ if status.signal() == Some(libc::SIGXCPU) => Err(Error::CpuTime(budget.cpu_seconds)),
            _ if OUT_OF_MEMORY.iter().any(|text| message.contains(text)) => {
                Err(Error::Memory(budget.memory_bytes))
            }
            Some(1) => Err(Error::Failed(message)),
            _ => Err(Error::Crashed { status, message }),
        }
    }
}

/// Sends the input to a process, and returns its output and its error message. After an error, the process is killed.
fn exchange(
    process: &mut Child,
    input: &[u8],
    cancelled: &CancellationToken,
) -> Result<(Vec<u8>, String), Error> {
    let pipes = (process.stdin.take(), process.stdout.take(), process.stderr.take());
    let (Some(stdin), Some(mut stdout), Some(stderr)) = pipes else {
        unreachable!("the process was started with pipes");
    };

    thread::scope(|scope| {
        let (output_sender, output) = mpsc::sync_channel(1);
        let (message_sender, message) = mpsc::sync_channel(1);
        // The input stays open until the output is complete.
        let mut stdin = &stdin;
        let transfer = move || {
            // If the process has ended early, its status has the reason.
            let _ = stdin.write_all(input);
            let mut bytes = Vec::new();
            let _ = output_sender.send(stdout.read_to_end(&mut bytes).map(|_| bytes));
        };
        let listen = move || drop(message_sender.send(read_message(stderr)));

        let receive_both = || -> Result<_, Error> {
            thread::Builder::new().spawn_scoped(scope, transfer)?;
            thread::Builder::new().spawn_scoped(scope, listen)?;
            let deadline = Instant::now() + DURATION_MAX;
            let bytes = receive(&output, deadline, cancelled)??;
            Ok((bytes, receive(&message, deadline, cancelled)?))
        };
        // This closes the pipes, and so ends both threads.
        receive_both().inspect_err(|_| drop(process.kill()))
    })
}

fn receive<T>(receiver: &Receiver<T>, deadline: Instant, cancelled: &CancellationToken) -> Result<T, Error> {
    loop {
        match receiver.recv_timeout(CHECK_INTERVAL) {
            Ok(value) => return Ok(value),
            Err(RecvTimeoutError::Disconnected) => {
                return Err(io::Error::from(io::ErrorKind::BrokenPipe).into());
            }
            Err(RecvTimeoutError::Timeout) if cancelled.is_cancelled() => return Err(Error::Cancelled),
            Err(RecvTimeoutError::Timeout) if Instant::now() >= deadline => return Err(Error::Deadline),
            Err(RecvTimeoutError::Timeout) => {}
        }
    }
}

/// Reads a pipe to its end, and returns the beginning of its text.
fn read_message(mut pipe: impl Read) -> String {
    let mut bytes = Vec::new();
    // The status of the process still tells a failure from a success.
    let _ = pipe.by_ref().take(MESSAGE_BYTES_MAX).read_to_end(&mut bytes);
    let _ = io::copy(&mut pipe, &mut io::sink());
    String::from_utf8_lossy(&bytes).trim().to_owned()
}

/// Runs one of the jobs if this process was started for it. Otherwise returns `None`, and all later jobs get a process.
pub fn serve_if_asked(jobs: &[&'static Job]) -> Option<ExitCode> {
    CAN_START_ITSELF.store(true, Ordering::Relaxed);
    let arguments: Vec<_> = std::env::args_os()
        .skip(1)
        .map(|text| text.into_string().ok())
        .collect::<Option<_>>()?;
    let [first, name, input_bytes, memory_bytes, cpu_seconds] = &arguments[..] else {
        return None;
    };
    let job = *jobs.iter().find(|job| first == ARGUMENT && job.name == name)?;
    let budget = Budget {
        memory_bytes: memory_bytes.parse().ok()?,
        cpu_seconds: cpu_seconds.parse().ok()?,
    };

    match serve(job, input_bytes.parse().ok()?, budget) {
        Ok(()) => Some(ExitCode::SUCCESS),
        Err(error) => {
            let _ = write!(io::stderr(), "{error}");
            Some(ExitCode::FAILURE)
        }
    }
}

fn serve(job: &'static Job, input_bytes: usize, budget: Budget) -> Result<(), Box<dyn std::error::Error>> {
    leave_signals_to_parent();
    budget.apply();
    // New threads inherit it.
    system().lower_thread_priority(NICE_INCREMENT);
    let cores = thread::available_parallelism().map_or(1, NonZeroUsize::get);
    rayon::ThreadPoolBuilder::new()
        .num_threads(cores.min(THREADS_MAX))
        .build_global()?;

    let mut input = vec![0; input_bytes];
    io::stdin().read_exact(&mut input)?;
    thread::Builder::new().spawn(|| {
        let _ = io::stdin().read(&mut [0]);
        std::process::exit(1)
    })?;

    let working = thread::Builder::new()
        .stack_size(STACK_BYTES)
        .spawn(move || (job.work)(&input))?;
    // The panic has printed its message.
    let output = working.join().map_err(|_| "")??;
    let mut stdout = io::stdout().lock();
    stdout.write_all(&output)?;
    Ok(stdout.flush()?)
}

/// Ctrl-C and a service manager signal all processes of a node. If this one ended first, its file would be rejected.
#[expect(
    unsafe_code,
    reason = "the standard library cannot set the action of a signal"
)]
fn leave_signals_to_parent() {
    for signal in [libc::SIGINT, libc::SIGTERM, libc::SIGHUP] {
        // SAFETY: no handler is installed, and no other thread exists yet.
        unsafe { libc::signal(signal, libc::SIG_IGN) };
    }
}
