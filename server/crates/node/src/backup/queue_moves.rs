//! What moves of queues mean for backups. A restoration takes `queue.db` back in time, but no server.

use std::collections::BTreeSet;
use std::path::Path;

use anyhow::{Result, bail};
use cleave_broker::queue::{EngineAddress, StoredMove, stored_moves};
use cleave_protocol::format::shell_word;

use crate::origin::Origin;

/// Fails if a queue is moving, or has moved since `earlier` got its records. No snapshot of `queue.db` fits what the
/// server has then, so a restore could lose or double messages.
pub(super) fn check_none_since(earlier: &Path, data: &Path) -> Result<()> {
    // A damaged file is a gap of the backup.
    let [before, now] = [earlier, data].map(|directory| stored_moves(directory).unwrap_or_default());

    let unfinished = before.iter().filter(|(_, then)| !then.is_complete);
    let changed = now
        .iter()
        .filter(|(queue, last)| before.get(*queue) != Some(*last));
    if let Some((queue, _)) = unfinished.chain(changed).next() {
        bail!(
            "the queue `{queue}` moves between two engines, so a backup could lose or double its messages; on the \
             running node, wait for the end with `cleave queue move {queue}`, then make the backup"
        );
    }
    Ok(())
}

/// Describes the queues whose messages are not where a backup expects them. `data` still has the former data.
pub(super) fn warnings(data: &Path, unpacked: &Path) -> Vec<String> {
    // Damaged files are a reason to restore, and must not prevent it.
    let former = stored_moves(data).unwrap_or_default();
    let configured = Origin::read(data).ok().flatten().map(|origin| origin.servers);
    let restored = stored_moves(unpacked).unwrap_or_default();

    let queues: BTreeSet<_> = former.keys().chain(restored.keys()).collect();
    let mut warnings = Vec::new();
    for queue in queues {
        let text = match (former.get(queue), restored.get(queue)) {
            // Only earlier versions made such backups.
            (_, Some(then)) if !then.is_complete => format!(
                "was moving to {} during the backup; the move continues, and can double messages, so check the queue",
                then.to.shown()
            ),
            (Some(last), then) => match forgotten_server(last, then) {
                Some(server) => format!(
                    "has used {server} since the backup, which does not know that; its messages there wait until you \
                     run `cleave queue move {queue} --to {}`; those that the backup has too then exist twice",
                    shell_word(&server)
                ),
                None if then.is_some_and(|then| then.to.is_same(&last.to)) => continue,
                None => "moved to sqlite after the backup; the moved messages are in the former `queue.db`"
                    .to_owned(),
            },
            (None, Some(then))
                if configured
                    .as_ref()
                    .is_some_and(|servers| may_have_left(&then.to, servers)) =>
            {
                format!(
                    "uses {} as at the time of the backup, whatever cleave.toml names; if it has moved since, move it again",
                    then.to.shown()
                )
            }
            (None, _) => continue,
        };
        warnings.push(format!("the queue `{queue}` {text}"));
    }
    warnings
}

/// Returns a server in which the last move has left messages, unless the move in the backup leads there.
fn forgotten_server(last: &StoredMove, then: Option<&StoredMove>) -> Option<String> {
    let holders = [Some(&last.to), (!last.is_complete).then_some(&last.from)];
    let is_known = |engine: &EngineAddress| then.is_some_and(|then| then.to.is_same(engine));
    holders
        .into_iter()
        .flatten()
        .find(|engine| engine.server().is_some() && !is_known(engine))
        .map(EngineAddress::shown)
}

/// Returns true if the last configuration, which named these servers, suggests another engine.
fn may_have_left(engine: &EngineAddress, servers: &BTreeSet<String>) -> bool {
    engine
        .server()
        .map_or(!servers.is_empty(), |server| !servers.contains(&server))
}
