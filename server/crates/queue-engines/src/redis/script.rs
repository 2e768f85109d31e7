//! The scripts that read and change the data, and [`Call`], a call of one.
//!
//! Each script is one atomic step on the server. Scripts use only the keys that they are given, and its clock.

use std::sync::LazyLock;

use ::redis::aio::MultiplexedConnection;
use ::redis::{Cmd, ErrorKind, RedisError, RedisResult, Script, ServerErrorKind, ToRedisArgs, Value};

/// Text that the scripts about queues, new messages, attempts, selections, the counter and topics share.
const QUEUE: &str = include_str!("lua/queue.lua");
const INSERT: &str = include_str!("lua/insert.lua");
const ATTEMPT: &str = include_str!("lua/attempt.lua");
const SELECT: &str = include_str!("lua/select.lua");
const COUNTER: &str = include_str!("lua/counter.lua");
const TOPIC: &str = include_str!("lua/topic.lua");

macro_rules! scripts {
    ($($name:ident = $shared:expr, $file:literal;)*) => {
        $(
            pub(super) static $name: LazyLock<Script> = LazyLock::new(|| {
                let shared: &[&str] = &$shared;
                Script::new(&(shared.concat() + include_str!($file)))
            });
        )*
    };
}

scripts! {
    ENQUEUE = [QUEUE, COUNTER, INSERT], "lua/enqueue.lua";
    LEASE = [QUEUE], "lua/lease.lua";
    READY = [QUEUE], "lua/ready.lua";
    SETTLE = [QUEUE, ATTEMPT], "lua/settle.lua";
    SWEEP = [QUEUE, ATTEMPT], "lua/sweep.lua";
    STATUS = [QUEUE], "lua/status.lua";
    OLDEST = [QUEUE], "lua/oldest.lua";
    SCAN = [QUEUE, SELECT], "lua/scan.lua";
    SHOW = [QUEUE], "lua/show.lua";
    IDS = [QUEUE], "lua/ids.lua";
    RETRY = [QUEUE, SELECT], "lua/retry.lua";
    EDIT = [QUEUE], "lua/edit.lua";
    CREATE = [QUEUE, COUNTER, INSERT], "lua/create.lua";
    PAUSE = [QUEUE], "lua/pause.lua";
    FEED = [QUEUE, COUNTER, INSERT], "lua/feed.lua";
    PUBLISH = [TOPIC], "lua/publish.lua";
    SUBSCRIBE = [TOPIC], "lua/subscribe.lua";
    CLEAN = [TOPIC], "lua/clean.lua";
    TOPIC_STATUS = [TOPIC], "lua/topic_status.lua";
    TIMERS = [], "lua/timers.lua";
    RAISE = [COUNTER], "lua/raise.lua";
    PROBE = [], "lua/probe.lua";
}

/// A call of a script, or another command.
pub(super) struct Call {
    command: Cmd,
    /// `None` for another command.
    script: Option<&'static Script>,
}

impl Call {
    /// Creates a call of a script without arguments.
    pub(super) fn new(script: &'static Script, keys: &[String]) -> Self {
        let mut command = ::redis::cmd("EVALSHA");
        command.arg(script.get_hash()).arg(keys.len()).arg(keys);
        Self {
            command,
            script: Some(script),
        }
    }

    pub(super) fn command(name: &str) -> Self {
        Self {
            command: ::redis::cmd(name),
            script: None,
        }
    }

    /// Adds an argument.
    #[must_use]
    pub(super) fn arg(mut self, argument: impl ToRedisArgs) -> Self {
        self.command.arg(argument);
        self
    }

    /// Returns true if the call brings new messages.
    pub(super) fn is_sending(&self) -> bool {
        self.is_one_of(&[&ENQUEUE, &PUBLISH])
    }

    /// Returns true if the answer can have bodies of messages.
    pub(super) fn is_reading(&self) -> bool {
        self.is_one_of(&[&LEASE, &SCAN, &SHOW])
    }

    /// Returns true if the script has `lua/insert.lua`.
    pub(super) fn needs_ids(&self) -> bool {
        self.is_one_of(&[&ENQUEUE, &CREATE, &FEED])
    }

    fn is_one_of(&self, scripts: &[&Script]) -> bool {
        self.script
            .is_some_and(|own| scripts.iter().any(|script| std::ptr::eq(own, *script)))
    }

    /// Sends the call and returns the answer. The server forgets scripts when it restarts, and then gets them again.
    pub(super) async fn send(&self, connection: &mut MultiplexedConnection) -> RedisResult<Value> {
        let answer: RedisResult<Value> = self.command.query_async(connection).await;
        let is_unknown = |error: &RedisError| error.kind() == ErrorKind::Server(ServerErrorKind::NoScript);
        match self.script {
            Some(script) if answer.as_ref().is_err_and(is_unknown) => {
                script.load_async(connection).await?;
                self.command.query_async(connection).await
            }
            _ => answer,
        }
    }
}
