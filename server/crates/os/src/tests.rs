//! The contract of [`System`]. Each test runs on the system of this machine, and on the portable one.

use std::fs::{self, File};
use std::io::{BufRead as _, BufReader, ErrorKind, Read as _, Write as _};
use std::path::Path;
use std::process::{self, Command, Stdio};
use std::task::{Context, Waker};
use std::time::{Duration, Instant};

use rustix::time::{ClockId, clock_gettime};
use tokio::io::AsyncWriteExt as _;
use tokio::net::{TcpListener, TcpStream, UnixListener, UnixStream};

use super::portable::Portable;
use super::*;

fn systems() -> [&'static dyn System; 2] {
    [system(), &Portable]
}

fn standard_time(clock: ClockId) -> Duration {
    clock_gettime(clock).try_into().unwrap()
}

#[test]
#[ignore = "needs ps"]
fn lists_a_child_until_it_was_waited_for() {
    for system in systems() {
        let mut child = Command::new("cat").stdin(Stdio::piped()).spawn().unwrap();
        let entry = Process {
            pid: child.id(),
            parent: process::id(),
        };
        assert!(system.processes().unwrap().contains(&entry));

        child.wait().unwrap();
        assert!(!system.processes().unwrap().contains(&entry));
    }
}

/// The test starts itself below a shell, and then ends the shell.
#[test]
fn process_ends_with_its_parent() {
    const SYSTEM: &str = "CLEAVE_TEST_SYSTEM";
    if let Ok(index) = std::env::var(SYSTEM) {
        systems()[index.parse::<usize>().unwrap()]
            .end_with_parent()
            .unwrap();
        std::io::stdout().write_all(b"\nwatching\n").unwrap();
        std::thread::sleep(Duration::from_secs(120));
        return;
    }

    for (index, system) in systems().into_iter().enumerate() {
        let mut shell = Command::new("sh")
            .args(["-c", r#""$0" process_ends_with_its_parent & read line"#])
            .arg(system.own_executable().unwrap().canonicalize().unwrap())
            .env(SYSTEM, index.to_string())
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let mut output = BufReader::new(shell.stdout.take().unwrap());
        assert!(output.by_ref().lines().any(|line| line.unwrap() == "watching"));

        shell.wait().unwrap();
        assert_eq!(std::io::read_to_string(output).unwrap(), "", "it ran to its end");
    }
}

#[test]
fn cpu_clocks_agree_with_the_standard_ones() {
    for system in systems() {
        let of_process = (
            system.process_clock(process::id()).unwrap(),
            ClockId::ProcessCPUTime,
        );
        let of_thread = system.thread_clock().map(|clock| (clock, ClockId::ThreadCPUTime));
        for (clock, standard) in [of_process].into_iter().chain(of_thread) {
            let before = clock.read().unwrap();
            let expected = standard_time(standard);
            assert!((before..=clock.read().unwrap()).contains(&expected));
        }
    }
}

#[test]
fn busy_time_includes_the_cpu_time() {
    let used = Duration::from_millis(30);
    while standard_time(ClockId::ThreadCPUTime) < used {}
    for system in systems() {
        assert!(system.thread_busy_time() >= used);
    }
}

#[test]
fn figures_are_measured_or_not_known() {
    for system in systems() {
        let mut child = Command::new("cat")
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        child.stdin.as_mut().unwrap().write_all(b"\n").unwrap();
        child.stdout.as_mut().unwrap().read_exact(&mut [0]).unwrap();
        let pid = child.id();
        let cpu_time = || system.process_clock(pid)?.read();

        let is_positive = [
            system.memory_bytes(pid).map(|bytes| bytes > 0),
            system.resident_bytes(pid).map(|bytes| bytes > 0),
            system.machine_time().map(|time| time.busy_seconds > 0.0),
            system.machine_memory().map(|memory| memory.total_bytes > 0),
        ];
        assert_eq!(is_positive, [system.measures_processes().then_some(true); 4]);
        assert_eq!(cpu_time().is_some(), system.measures_processes());

        child.wait().unwrap();
        assert_eq!((cpu_time(), system.resident_bytes(pid)), (None, None));
    }
}

#[tokio::test]
async fn timer_never_wakes_early_and_never_waits_for_the_past() {
    for system in systems() {
        let mut timer = system.timer().unwrap();
        let mut context = Context::from_waker(Waker::noop());
        for round in 0..20 {
            let far = Instant::now() + Duration::from_secs(3600);
            assert!(timer.poll_until(&mut context, far).is_pending());
            assert!(timer.poll_until(&mut context, Instant::now()).is_ready());

            let at = Instant::now() + Duration::from_micros(100 + 37 * round);
            timer.sleep_until(at).await.unwrap();
            assert!(Instant::now() >= at);
        }
    }
}

#[test]
fn finds_the_path_of_a_folder_that_was_moved() {
    for system in systems() {
        let temporary = tempfile::tempdir().unwrap();
        let root = temporary.path().canonicalize().unwrap();
        for folder in ["a/b/c", "a/b/other"] {
            fs::create_dir_all(root.join(folder)).unwrap();
        }
        std::os::unix::fs::symlink("c", root.join("a/b/link")).unwrap();
        let folder = File::open(root.join("a/b/link")).unwrap();

        fs::rename(root.join("a"), root.join("moved")).unwrap();
        system.sync_disk(&folder).unwrap();
        assert_eq!(
            system.folder_path(&folder, &root).unwrap(),
            root.join("moved/b/c")
        );
    }
}

#[test]
fn recognizes_mount_points() {
    let folder = tempfile::tempdir().unwrap();
    for system in systems() {
        assert!(system.is_mount_point(Path::new("/dev")));
        assert!(!system.is_mount_point(folder.path()));
        assert!(!system.is_mount_point(&folder.path().join("missing")));
    }
}

#[test]
fn file_in_memory_is_found_while_it_is_open() {
    for system in systems() {
        let find = || system.find_memory_file(process::id(), "code");
        match system.create_memory_file("code") {
            Ok(mut file) => {
                file.write_all(b"bytes").unwrap();
                assert_eq!(fs::read(find().unwrap()).unwrap(), b"bytes");
            }
            Err(error) => assert_eq!(error.kind(), ErrorKind::Unsupported),
        }
        assert_eq!(find(), None);
    }
}

#[tokio::test]
async fn sockets_leave_no_file() {
    for system in systems() {
        let folder = system.socket_folder().unwrap();
        let path = folder.path().join("socket");
        let listener = UnixListener::bind(&path).unwrap();
        tokio::try_join!(UnixStream::connect(&path), listener.accept()).unwrap();

        drop(folder);
        assert!(!path.exists());
    }
}

#[tokio::test]
async fn end_of_data_is_seen_before_the_data_is_read() {
    for system in systems() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let mut client = TcpStream::connect(address).await.unwrap();
        let (server, peer) = listener.accept().await.unwrap();
        client.write_all(b"unread").await.unwrap();
        client.shutdown().await.unwrap();

        let ended = async {
            while !server
                .ready(system.end_of_data_interest())
                .await
                .unwrap()
                .is_read_closed()
            {
                tokio::task::yield_now().await;
            }
        };
        tokio::time::timeout(Duration::from_secs(60), ended)
            .await
            .unwrap();
        assert!(
            system
                .open_connections()
                .is_none_or(|open| open.contains(&Connection::new(peer, address)))
        );
    }
}
