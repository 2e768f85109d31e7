//! Joins the lines that a call prints at once, such as a traceback, so that they read downwards in a list that has the
//! newest entry first.

use std::collections::BTreeMap;

use cleave_protocol::api::logs::LogLine;

/// Maximum pause between two lines of a block.
const PAUSE_NS_MAX: u64 = 250_000_000;
/// Maximum duration of a block, so that the output of a long call still arrives at the top.
const BLOCK_NS_MAX: u64 = 2_000_000_000;

/// Returns the entries by time, the newest first. A block has the number and the time of its first line.
pub fn newest_first(mut lines: Vec<LogLine>) -> Vec<LogLine> {
    // Lines of different nodes arrive some tenths of a second out of order.
    lines.sort_by_key(|line| (line.record.unix_ns, line.id));
    let mut entries: Vec<LogLine> = Vec::new();
    // The last entry of each call, and the time of its last line.
    let mut open = BTreeMap::new();
    for line in lines {
        let record = &line.record;
        let call = (
            record.trace_id.0,
            record.span_id.0,
            record.handler.clone(),
            record.node.clone(),
        );
        let (at, last_ns) = open.entry(call).or_insert((usize::MAX, 0));
        let pause_ns = record.unix_ns - std::mem::replace(last_ns, record.unix_ns);
        let block = entries
            .get_mut(*at)
            .map(|entry| &mut entry.record)
            .filter(|block| {
                let is_printed = block.level == record.level && matches!(&*record.level, "stdout" | "stderr");
                is_printed && pause_ns <= PAUSE_NS_MAX && record.unix_ns - block.unix_ns <= BLOCK_NS_MAX
            });
        if let Some(block) = block {
            block.message.extend(["\n", &record.message]);
        } else {
            *at = entries.len();
            entries.push(line);
        }
    }
    entries.reverse();
    entries
}

#[cfg(test)]
mod tests {
    use cleave_protocol::log_record::LogRecord;
    use cleave_protocol::{HandlerName, NodeName, SpanId, TraceId};

    use super::*;

    #[test]
    fn traceback_reads_downwards_although_calls_interleave() {
        let lines = [
            (1, 0, "stderr", "Traceback"),
            (2, 0, "stderr", "other call"),
            (1, 0, "stderr", "  File a.py"),
            (1, 1, "stderr", "KeyError"),
            (1, 900, "stderr", "later"),
            (1, 901, "info", "logged"),
            (1, 902, "info", "logged again"),
        ];
        let line = |(id, (call, ms, level, message)): (u64, (u64, u64, &str, &str))| LogLine {
            id,
            record: LogRecord {
                unix_ns: ms * 1_000_000,
                level: level.into(),
                message: message.to_owned(),
                handler: HandlerName::ingress(),
                node: NodeName::home(),
                function: "".into(),
                trace_id: TraceId(1),
                span_id: SpanId(call),
                sampled: false,
            },
        };
        let mut lines: Vec<LogLine> = (0..).zip(lines).map(line).collect();
        lines.reverse();
        let shown: Vec<String> = newest_first(lines)
            .into_iter()
            .map(|line| line.record.message)
            .collect();
        let traceback = "Traceback\n  File a.py\nKeyError";
        assert_eq!(
            shown,
            ["logged again", "logged", "later", "other call", traceback]
        );
    }
}
