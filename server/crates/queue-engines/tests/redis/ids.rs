//! Ids of messages: they never repeat, and messages that were stored in format 1 keep theirs.

use cleave_protocol::api::queues::MessageState;
use cleave_queue_engines::{Envelope, MessageId, id_floor};

use super::*;

/// Stores three messages as format 1 has them, in the queue with the number 7. They have one order key, so two are blocked.
/// Arguments: the number before the first one, and the envelope.
const FORMAT_1: &str = r"
local function key(part) return 'cleave:queue:mail:' .. part end
redis.call('SET', 'cleave:format', 1)
redis.call('HSET', 'cleave:queues', 'mail', '7 0 0 3')
redis.call('HSET', key('slots'), 'ann', 3)
for i = 1, 3 do
  local id = string.format('%013d', redis.call('HINCRBY', key('info'), 'last', i == 1 and ARGV[1] + 1 or 1))
  local state = {i == 1 and 'ready' or 'blocked', 0, 1, 0, 0, 3, 1000, 0, 60000, 1, 3, 'ann', '', '', i == 1 and 1 or 0,
    0, '', '', ''}
  redis.call('XADD', key('messages'), tonumber(id), 'envelope', ARGV[2], 'body', 'old')
  redis.call('HSET', key('states'), id, cmsgpack.pack(state))
  if i == 1 then
    redis.call('ZADD', key('ready'), 0, id)
  else
    redis.call('ZADD', key('blocked'), 0, struct.pack('>H', 3) .. 'ann' .. id)
  end
end
";

async fn listed(engine: &dyn Engine, selection: &Selection, before: Option<MessageId>) -> Vec<MessageId> {
    let messages = engine.messages(selection, before, 10).await.unwrap();
    messages.iter().map(|stored| stored.message.id).collect()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs redis"]
async fn ids_never_repeat_after_lost_or_undone_changes() {
    let mut server = servers::redis(&[("appendonly", "no")]);
    let engine = open(&server.url(), Durability::Memory).await.unwrap();
    let send = || eventually(|| async { engine.enqueue(message("sent")).await.ok() });
    let mut ids = vec![send().await];
    server.restart();
    ids.push(send().await);
    run(&server, "FLUSHALL").await;
    ids.push(send().await);
    // Ahead of the clock, as after a burst.
    engine.raise_ids(ids[2] + 1_000_000_000).await.unwrap();
    ids.push(send().await);
    run(&server, "SAVE").await;
    ids.push(send().await);
    server.restart();
    ids.push(send().await);
    run(&server, "FLUSHALL").await;
    ids.push(send().await);
    assert!(ids.is_sorted_by(|one, next| one < next), "{ids:?}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs redis"]
async fn ids_of_a_burst_do_not_repeat_after_server_and_machine_have_forgotten_them() {
    let server = servers::redis(&[("appendonly", "no")]);
    let engine = open(&server.url(), Durability::Memory).await.unwrap();
    let sent = join_all((0..500).map(|_| engine.enqueue(message("burst")))).await;
    let mut ids: Vec<_> = sent.into_iter().map(Result::unwrap).collect();
    ids.sort_unstable();
    engine.close().await;

    // However fast the burst was, the clock has passed its ids a millisecond later.
    let some_time_ms = 1_800_000_000_000;
    let ids_per_ms = id_floor(some_time_ms + 1) - id_floor(some_time_ms);
    assert!(ids[499] - ids[0] < ids_per_ms, "{} to {}", ids[0], ids[499]);

    run(&server, "FLUSHALL").await;
    let restarted = open(&server.url(), Durability::Memory).await.unwrap();
    assert!(restarted.enqueue(message("later")).await.unwrap() > ids[499]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs redis"]
async fn messages_of_format_1_keep_their_ids_and_their_order() {
    let server = servers::redis(&[("appendonly", "no")]);
    // From before counters followed the clock, and far ahead of it.
    for last in [0, 4_000_000_000_000] {
        run(&server, "FLUSHALL").await;
        let mut store = redis::cmd("EVAL");
        let envelope = Envelope::from_message(&message("old")).to_json();
        store.arg(FORMAT_1).arg(0).arg(last).arg(envelope);
        store.exec_async(&mut connect(&server).await).await.unwrap();
        let [first, second, third]: [MessageId; 3] = [1, 2, 3].map(|number| (last + number) * 1_000 + 7);

        let engine = open(&server.url(), Durability::Memory).await.unwrap();
        let keyed = NewMessage {
            order_key: Some("ann".into()),
            ..message("new")
        };
        let new = engine.enqueue(keyed).await.unwrap();
        assert!(new > third, "{new}");

        let all = Selection::all(queue());
        let ready = Selection {
            state: Some(MessageState::Ready),
            ..all.clone()
        };
        assert_eq!(listed(&*engine, &all, None).await, [new, third, second, first]);
        assert_eq!(listed(&*engine, &all, Some(third)).await, [second, first]);
        assert_eq!(listed(&*engine, &ready, None).await, [new, third, second, first]);
        let after_first = engine.ids_after(&queue(), first, 10).await.unwrap();
        assert_eq!(after_first, [second, third, new]);
        assert!(engine.message(&queue(), second).await.unwrap().is_some());
        assert!(engine.message(&queue(), second + 1).await.unwrap().is_none());

        let named = all.with_ids(vec![last + 1, second, third - 1]).unwrap();
        assert_eq!(engine.delete(&named).await.unwrap(), 1);
        for id in [first, third, new] {
            let leases = engine.lease(&queue(), 10, MINUTE).await.unwrap();
            assert_eq!(Vec::from_iter(leases.iter().map(|lease| lease.id)), [id]);
            let settled = engine.settle(leases[0].fence(), Settlement::Done).await;
            assert_eq!(settled.unwrap(), Settled::Done);
        }

        // Earlier versions would misread the new message.
        eventually(|| async { (run(&server, "GET cleave:format").await == "2").then_some(()) }).await;
        engine.close().await;
    }
}
