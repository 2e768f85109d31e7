//! `Sentinels`: tell which server is the master, and whether that is about to change.
//!
//! Only the Sentinel that leads a failover knows of it at first. So all are asked: those of the URL, and those that they
//! know. The newest configuration counts.

use std::collections::{BTreeMap, HashMap};
use std::time::Duration;

use ::redis::aio::MultiplexedConnection;
use ::redis::{AsyncConnectionConfig, RedisConnectionInfo, RedisResult};
use futures_util::future::join_all;
use parking_lot::Mutex;
use tokio::time::timeout;

use super::address::Address;
use super::failure::{about, permanent, temporary};
use super::target::client;
use crate::address::Host;
use crate::health::{Obstacle, SILENT};

/// Time that a Sentinel has to answer.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);
/// Age of the last answer up to which a Sentinel is in contact with a server or another Sentinel. It asks each second.
const CONTACT_MS_MAX: u64 = 2_500;
pub(super) const FAILOVER: &str = "its Sentinels are changing the master";

/// Description of a server or a Sentinel.
type Fields = HashMap<String, String>;

/// What Sentinels know.
#[derive(Debug)]
pub(super) struct View {
    /// Number of the configuration, which each failover raises, and whether it has just promoted a replica.
    epoch: (u64, bool),
    /// `None` during a failover.
    pub master: Option<Host>,
    /// Number of replicas, including lost ones.
    pub replicas: usize,
    /// True if a Sentinel is in contact with the master and with a majority. Otherwise, others may replace the master.
    pub is_certain: bool,
    others: Vec<Host>,
}

/// The Sentinels of a master.
#[derive(Debug)]
pub(super) struct Sentinels {
    master: String,
    known: Mutex<BTreeMap<Host, Option<MultiplexedConnection>>>,
}

impl Sentinels {
    /// Returns `None` if the address is that of a server.
    pub(super) fn of(address: &Address) -> Option<Self> {
        Some(Self {
            master: address.master.clone()?,
            known: Mutex::new(address.hosts.iter().map(|host| (host.clone(), None)).collect()),
        })
    }

    /// Asks all Sentinels. Fails if none answers.
    pub(super) async fn ask(&self, address: &Address) -> Result<View, Obstacle> {
        let mut known = self.known.lock().clone();
        let mut questions = Vec::new();
        for (host, connection) in &mut known {
            questions.push(async move {
                let answer = timeout(ANSWER_TIMEOUT, self.ask_one(address, host, connection))
                    .await
                    .unwrap_or_else(|_| Err(temporary(SILENT)));
                answer.map_err(|obstacle| about(&format!("the Sentinel at {host}"), obstacle))
            });
        }
        let mut views = Vec::new();
        let mut obstacles = Vec::new();
        for answer in join_all(questions).await {
            match answer {
                Ok(view) => views.push(view),
                Err(obstacle) => obstacles.push(obstacle),
            }
        }
        if !views.is_empty() {
            let others: Vec<&Host> = views.iter().flat_map(|view| &view.others).collect();
            known.retain(|host, _| address.hosts.contains(host) || others.contains(&host));
            for host in others {
                known.entry(host.clone()).or_default();
            }
        }
        *self.known.lock() = known;
        views.into_iter().reduce(combine).ok_or_else(|| {
            // Waiting helps as long as one of them may return.
            let is_permanent = |obstacle: &Obstacle| matches!(obstacle, Obstacle::Permanent(_));
            let obstacle = obstacles.into_iter().min_by_key(is_permanent);
            obstacle.expect("an address has a host")
        })
    }

    /// Asks one Sentinel. Leaves a connection in `kept` only if it works.
    async fn ask_one(
        &self,
        address: &Address,
        host: &Host,
        kept: &mut Option<MultiplexedConnection>,
    ) -> Result<View, Obstacle> {
        if let Some(mut connection) = kept.take()
            && let Ok(view) = self.read(&mut connection).await
        {
            *kept = Some(connection);
            return Ok(view);
        }
        let mut connection =
            connect(address, host, address.sentinel_login.clone().unwrap_or_default()).await?;
        let mut view = self.read(&mut connection).await;
        if view.as_ref().is_err_and(|error| error.code() == Some("NOAUTH")) {
            // It may have the password of the master.
            connection = connect(address, host, address.login.clone().set_db(0)).await?;
            view = self.read(&mut connection).await;
        }
        let view = view.map_err(|error| match error.detail() {
            Some(detail) if detail.starts_with("No such master") => permanent(&format!(
                "it knows no master `{}`; use the name in its setting `sentinel monitor`",
                self.master
            )),
            Some(detail) if detail.starts_with("unknown command") => {
                permanent("it is no Sentinel; name the port of one, or remove `sentinel=` from the URL")
            }
            _ => error.into(),
        })?;
        *kept = Some(connection);
        Ok(view)
    }

    async fn read(&self, connection: &mut MultiplexedConnection) -> RedisResult<View> {
        let command = |name: &str| ::redis::cmd("SENTINEL").arg(name).arg(&self.master).clone();
        let others: Vec<Fields> = command("SENTINELS").query_async(connection).await?;
        let watched: Fields = command("MASTER").query_async(connection).await?;
        // From the promotion on, this is the new master, while the failover goes on for the other replicas.
        let (name, port): (String, u16) = command("GET-MASTER-ADDR-BY-NAME").query_async(connection).await?;
        let master = Host { name, port };
        let has_failover = watched
            .get("flags")
            .is_some_and(|flags| flags.contains("failover_in_progress"));
        let is_watched = host_in(&watched).as_ref() == Some(&master);
        let in_contact = 1 + others.iter().filter(|other| is_in_contact(other)).count();
        Ok(View {
            // The promotion can have happened between the two answers.
            epoch: (number(&watched, "config-epoch").unwrap_or(0), !is_watched),
            master: (!(has_failover && is_watched)).then_some(master),
            replicas: number(&watched, "num-slaves").unwrap_or(0),
            is_certain: is_in_contact(&watched) && 2 * in_contact > 1 + others.len(),
            others: others.iter().filter_map(host_in).collect(),
        })
    }
}

async fn connect(
    address: &Address,
    host: &Host,
    login: RedisConnectionInfo,
) -> Result<MultiplexedConnection, Obstacle> {
    let config = AsyncConnectionConfig::new()
        .set_connection_timeout(None)
        .set_response_timeout(None);
    let client = client(address, host, login)?;
    Ok(client
        .get_multiplexed_async_connection_with_config(&config)
        .await?)
}

fn combine(mut one: View, other: View) -> View {
    if one.epoch != other.epoch {
        return if one.epoch > other.epoch { one } else { other };
    }
    // Sentinels can have different addresses for one master, so only a failover counts as a contradiction.
    one.master = other.master.and(one.master);
    one.replicas = one.replicas.max(other.replicas);
    one.is_certain |= other.is_certain;
    one
}

fn number<T: std::str::FromStr>(fields: &Fields, name: &str) -> Option<T> {
    fields.get(name)?.parse().ok()
}

fn host_in(fields: &Fields) -> Option<Host> {
    Some(Host {
        name: fields.get("ip")?.clone(),
        port: number(fields, "port")?,
    })
}

fn is_in_contact(fields: &Fields) -> bool {
    number::<u64>(fields, "last-ok-ping-reply").is_some_and(|age_ms| age_ms <= CONTACT_MS_MAX)
}
