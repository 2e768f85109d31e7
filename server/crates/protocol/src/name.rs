//! Validated names of handlers, nodes, queues, interfaces and functions.
//!
//! Names are cheap to clone (`Arc<str>`). A value of these types is always valid, because parsing and deserialization
//! check it. Only in traces, a `HandlerName` can also be the name of an external service (`traced`).

pub mod file_name;
pub mod traced;

use std::fmt;
use std::str::FromStr;
use std::sync::{Arc, LazyLock};

use serde::{Deserialize, Serialize};

/// Maximum length of a handler or machine name, and of each part of a node name. File names and certificate subjects
/// can hold it.
pub const NAME_BYTES_MAX: usize = 63;
/// Maximum length of an interface name.
pub const INTERFACE_BYTES_MAX: usize = 255;

/// Error of parsing a name.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("`{name}` is not {kind}: {rule}")]
pub struct NameError {
    /// Given text, truncated.
    pub name: String,
    /// Expected kind, such as "a handler name".
    pub kind: &'static str,
    /// Rule for names of this kind.
    pub rule: &'static str,
}

macro_rules! name {
    ($(#[$doc:meta])* $type:ident, $kind:literal, $check:path, $rule:literal) => {
        $(#[$doc])*
        #[derive(Clone, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
        #[cfg_attr(test, derive(schemars::JsonSchema), schemars(inline, description = $kind))]
        #[serde(try_from = "String", into = "String")]
        pub struct $type(Arc<str>);

        impl $type {
            /// Parses a name. The error contains the rule for valid ones.
            pub fn parse(text: &str) -> Result<Self, NameError> {
                if $check(text) {
                    Ok(Self(text.into()))
                } else {
                    let name = text.chars().take(NAME_BYTES_MAX).collect();
                    Err(NameError { name, kind: $kind, rule: $rule })
                }
            }

            /// Returns the name as text.
            pub fn as_str(&self) -> &str {
                &self.0
            }
        }

        impl FromStr for $type {
            type Err = NameError;
            fn from_str(text: &str) -> Result<Self, NameError> {
                Self::parse(text)
            }
        }

        impl TryFrom<String> for $type {
            type Error = NameError;
            fn try_from(text: String) -> Result<Self, NameError> {
                Self::parse(&text)
            }
        }

        impl From<$type> for String {
            fn from(name: $type) -> Self {
                name.0.as_ref().to_owned()
            }
        }

        impl fmt::Display for $type {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(&self.0)
            }
        }

        impl fmt::Debug for $type {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(&self.0)
            }
        }

        impl AsRef<str> for $type {
            fn as_ref(&self) -> &str {
                &self.0
            }
        }

        impl std::borrow::Borrow<str> for $type {
            fn borrow(&self) -> &str {
                &self.0
            }
        }
    };
}

name!(
    /// Name of a handler, which is derived from its file name. Reserved names are valid here, because they appear as
    /// callers, but [`HandlerName::is_reserved`] prevents their deployment. So are external callees: `db:orders`,
    /// `grpc:currency` and `tcp:localhost:6379`.
    HandlerName,
    "a handler name",
    is_handler,
    "use a to z, 0 to 9 and `-`, starting with a letter, at most 63 characters"
);
name!(
    /// Name of a node, which is a `cleave` process: `catalog` on home's machine, `catalog@b` on the machine `b`. The
    /// agent of that machine, which starts its other nodes, is `@b`. A node of an experiment's side is `side-7.catalog`.
    NodeName,
    "a node name",
    is_node,
    "use a to z, 0 to 9 and `-`, starting with a letter, at most 63 characters; `@` and the name of its machine can \
     follow"
);
name!(
    /// Name of a machine in a cluster.
    MachineName,
    "a machine name",
    is_plain,
    "use a to z, 0 to 9 and `-`, starting with a letter, at most 63 characters"
);
name!(
    /// Name of a queue. Dots are allowed because the queue of an edge is named `<caller>.<callee>`.
    QueueName,
    "a queue name",
    is_dotted,
    "use a to z, 0 to 9, `-` and `.`, starting with a letter, at most 127 characters"
);
name!(
    /// Name of a database of handlers.
    DatabaseName,
    "a database name",
    is_database,
    "use a to z, 0 to 9, `-` and `_`, starting with a letter, at most 60 characters"
);
name!(
    /// Name of a WIT interface: `namespace:package/interface`, optionally with a version such as `@1.2.3`.
    InterfaceName,
    "an interface name",
    is_interface,
    "write `namespace:package/interface`, with `@1.2.3` after it if it has a version"
);

/// Number of a side of an experiment. A home node counts them from its start.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(inline))]
pub struct SideId(pub u32);

impl fmt::Display for SideId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{SIDE_PREFIX}{}", self.0)
    }
}

/// Names that the platform itself uses as caller or callee.
pub const RESERVED: [&str; 5] = ["home", "ingress", "cli", "queue", "state"];

const DATABASE_PREFIX: &str = "db:";
const SERVICE_PREFIX: &str = "grpc:";
const SIDE_PREFIX: &str = "side-";
const TCP_PREFIX: &str = "tcp:";

/// Returns a name of the platform. It is allocated once, because calls need it.
macro_rules! platform_name {
    ($text:literal) => {{
        static NAME: LazyLock<HandlerName> = LazyLock::new(|| HandlerName($text.into()));
        NAME.clone()
    }};
}

impl HandlerName {
    /// Returns true if the platform uses the name, so that no component can be deployed under it.
    pub fn is_reserved(&self) -> bool {
        RESERVED.contains(&self.as_str()) || self.is_external()
    }

    /// Returns true for a callee that no node runs: a database, a gRPC service, or a server that is reached by TCP.
    pub fn is_external(&self) -> bool {
        let prefixes = [DATABASE_PREFIX, SERVICE_PREFIX, TCP_PREFIX];
        prefixes.iter().any(|prefix| self.0.starts_with(prefix))
    }

    /// Returns the callee of the statements of a database.
    pub fn database(name: &DatabaseName) -> Self {
        Self(format!("{DATABASE_PREFIX}{name}").into())
    }

    /// Returns the name of the database, if this is one.
    pub fn as_database(&self) -> Option<&str> {
        self.0.strip_prefix(DATABASE_PREFIX)
    }

    /// Returns the callee that stands for `[service.NAME]`, or `None` if the name is not valid.
    pub fn service(name: &str) -> Option<Self> {
        Self::parse(&format!("{SERVICE_PREFIX}{name}")).ok()
    }

    /// Returns the name of the gRPC service, if this is one.
    pub fn as_service(&self) -> Option<&str> {
        self.0.strip_prefix(SERVICE_PREFIX)
    }

    /// Returns the callee of TCP connections. `address` is `HOST:PORT`. A long one loses its beginning.
    pub fn tcp(address: &str) -> Self {
        let address = address.to_ascii_lowercase().replace(|c| !is_address_char(c), "_");
        let excess = (TCP_PREFIX.len() + address.len()).saturating_sub(NAME_BYTES_MAX);
        Self(format!("{TCP_PREFIX}{}", &address[excess..]).into())
    }

    /// Returns the name of the queue of an edge from this handler: `checkout.email`, or `checkout.grpc-email`.
    pub fn queue_to(&self, callee: &str) -> String {
        format!("{self}.{}", callee.replace(':', "-"))
    }

    /// Returns the caller of HTTP requests.
    pub fn ingress() -> Self {
        platform_name!("ingress")
    }

    /// Returns the caller of what a pod asks of home for itself.
    pub fn node() -> Self {
        platform_name!("home")
    }

    /// Returns the caller of manual calls.
    pub fn cli() -> Self {
        platform_name!("cli")
    }

    /// Returns the caller of queued messages, which is also the callee of queued edges.
    pub fn queue() -> Self {
        platform_name!("queue")
    }

    /// Returns the callee that stores the state of handlers.
    pub fn state() -> Self {
        platform_name!("state")
    }
}

impl NodeName {
    /// Returns the home node, which the user started.
    pub fn home() -> Self {
        Self("home".into())
    }

    /// Returns the agent of a machine, which starts and stops the other nodes there.
    pub fn agent(machine: &MachineName) -> Self {
        Self(format!("@{machine}").into())
    }

    /// Returns true if this is the agent of a machine.
    pub fn is_agent(&self) -> bool {
        self.0.starts_with('@')
    }

    /// Returns the machine on which the node runs, or `None` if that is home's machine.
    pub fn machine(&self) -> Option<MachineName> {
        let (_, machine) = self.0.split_once('@')?;
        Some(MachineName(machine.into()))
    }

    /// Returns the name that this node has on a machine.
    #[must_use]
    pub fn on(&self, machine: &MachineName) -> Self {
        let name = self.0.split_once('@').map_or(&*self.0, |(name, _)| name);
        if *machine == MachineName::home() && !name.is_empty() {
            return Self(name.into());
        }
        Self(format!("{name}@{machine}").into())
    }

    /// Returns the side of an experiment to which the node belongs, or `None` for a node of the operator.
    pub fn side(&self) -> Option<SideId> {
        split_side(&self.0).map(|(side, _)| side)
    }

    /// Returns the name that this node has in a side. An agent belongs to none.
    #[must_use]
    pub fn in_side(&self, side: SideId) -> Self {
        if self.is_agent() {
            return self.clone();
        }
        Self(format!("{side}.{}", self.without_side()).into())
    }

    /// Returns the name that this node would have in the operator's placement.
    #[must_use]
    pub fn without_side(&self) -> Self {
        split_side(&self.0).map_or_else(|| self.clone(), |(_, name)| Self(name.into()))
    }
}

impl MachineName {
    /// Returns the machine of the home node. No other machine can have this name.
    pub fn home() -> Self {
        Self("home".into())
    }
}

impl InterfaceName {
    /// Returns the name without its version: `shop:catalog/catalog`.
    pub fn unversioned(&self) -> &str {
        self.0.split_once('@').map_or(&self.0, |(name, _)| name)
    }

    /// Returns `email` for `shop:email/email@0.1.0`. Providers usually have that name.
    pub fn last_word(&self) -> &str {
        let name = self.unversioned();
        name.rsplit_once('/').map_or(name, |(_, word)| word)
    }

    /// Returns the version, such as `0.1.0`, if there is one.
    pub fn version(&self) -> Option<&str> {
        self.0.split_once('@').map(|(_, version)| version)
    }

    /// Returns true if this name, as written in a rule, matches an exported interface. Without a version it matches
    /// every version, else those in its semver range.
    pub fn covers(&self, exported: &Self) -> bool {
        match self.version() {
            None => self.as_str() == exported.unversioned(),
            Some(_) => self.is_compatible_with(exported),
        }
    }

    /// Returns true if this is the same interface in the same semver range, so that one version can replace the other.
    pub fn is_compatible_with(&self, other: &Self) -> bool {
        // Most names differ, which is known without reading the versions.
        self.unversioned() == other.unversioned() && self.semver_range() == other.semver_range()
    }

    /// Returns the semver range. Versions in the same range are interchangeable: `@1.4.2` and `@1.0.0` share
    /// `ns:pkg/iface@1`. Below 1.0 the minor version counts, as in cargo and in the component linker. A pre-release
    /// matches only itself.
    pub fn semver_range(&self) -> &str {
        let Some(version) = self.version() else {
            return &self.0;
        };
        let version_start = self.0.len() - version.len();

        // Build metadata after the plus sign does not affect compatibility.
        let version = version.split_once('+').map_or(version, |(version, _)| version);
        let mut parts = version.split('.');
        let range_bytes = match (parts.next().unwrap_or("0"), parts.next().unwrap_or("0")) {
            _ if version.contains('-') => version.len(),
            ("0", "0") => version.len(),
            ("0", minor) => "0.".len() + minor.len(),
            (major, _) => major.len(),
        };
        &self.0[..version_start + range_bytes]
    }
}

/// Returns the name of an edge as spans and searches use it: `checkout -> shop:email/email`, without the interface's
/// version.
pub fn edge_name(caller: &HandlerName, interface: &InterfaceName) -> String {
    format!("{caller} -> {}", interface.unversioned())
}

/// A function of an interface. Its text form is `ns:pkg/iface.function`, the `rpc.method` of its spans.
#[derive(Clone, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
pub struct FunctionPath {
    /// Interface with its version.
    pub interface: InterfaceName,
    /// Function name in WIT, such as `list-products`.
    pub function: Arc<str>,
}

impl FunctionPath {
    /// Creates a path from its parts.
    pub fn new(interface: InterfaceName, function: &str) -> Self {
        Self {
            interface,
            function: function.into(),
        }
    }
}

impl fmt::Display for FunctionPath {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.interface.unversioned(), self.function)
    }
}

impl fmt::Debug for FunctionPath {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.interface, self.function)
    }
}

/// Structural hash of a function's type: parameters and results by structure, record fields and cases by name.
/// Functions with equal hashes have the same encoding.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct TypeHash(pub [u8; 16]);

impl fmt::Debug for TypeHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", u128::from_be_bytes(self.0))
    }
}

fn is_plain(text: &str) -> bool {
    text.len() <= NAME_BYTES_MAX
        && text.starts_with(|c: char| c.is_ascii_lowercase())
        && text
            .bytes()
            .all(|b| b.is_ascii_lowercase() || b.is_ascii_digit() || b == b'-')
}

fn is_handler(text: &str) -> bool {
    let is_address = |address: &str| address.contains(':') && address.chars().all(is_address_char);
    is_plain(text)
        || text.strip_prefix(DATABASE_PREFIX).is_some_and(is_database)
        || text.len() <= NAME_BYTES_MAX && text.strip_prefix(SERVICE_PREFIX).is_some_and(is_plain)
        || text.len() <= NAME_BYTES_MAX && text.strip_prefix(TCP_PREFIX).is_some_and(is_address)
}

fn is_database(text: &str) -> bool {
    DATABASE_PREFIX.len() + text.len() <= NAME_BYTES_MAX && is_plain(&text.replace('_', "-"))
}

fn is_address_char(c: char) -> bool {
    c.is_ascii_lowercase() || c.is_ascii_digit() || "-_.:*[]".contains(c)
}

/// Splits `side-7.catalog` into the side and the rest.
fn split_side(text: &str) -> Option<(SideId, &str)> {
    let (number, name) = text.strip_prefix(SIDE_PREFIX)?.split_once('.')?;
    // Each side has one spelling, and no agent has a side.
    let is_valid = !number.starts_with(['0', '+']) && !name.starts_with('@');
    is_valid.then_some((SideId(number.parse().ok()?), name))
}

/// Accepts `plain` and `plain@plain`, also after a side, and `@plain`.
fn is_node(text: &str) -> bool {
    let text = split_side(text).map_or(text, |(_, name)| name);
    match text.split_once('@') {
        Some((name, machine)) => (name.is_empty() || is_plain(name)) && is_plain(machine),
        None => is_plain(text),
    }
}

fn is_dotted(text: &str) -> bool {
    text.len() <= 2 * NAME_BYTES_MAX + 1
        && text.starts_with(|c: char| c.is_ascii_lowercase())
        && !text.ends_with('.')
        && text
            .bytes()
            .all(|b| b.is_ascii_lowercase() || b.is_ascii_digit() || b == b'-' || b == b'.')
}

fn is_interface(text: &str) -> bool {
    let is_word = |w: &str| {
        w.starts_with(|c: char| c.is_ascii_alphabetic())
            && w.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'-')
    };
    let (name, version) = match text.split_once('@') {
        Some((name, version)) => (name, Some(version)),
        None => (text, None),
    };
    let Some((package, interface)) = name.split_once('/') else {
        return false;
    };
    let Some((namespace, package)) = package.split_once(':') else {
        return false;
    };
    text.len() <= INTERFACE_BYTES_MAX
        && is_word(namespace)
        && is_word(package)
        && is_word(interface)
        && version.is_none_or(|v| {
            v.starts_with(|c: char| c.is_ascii_digit())
                && v.bytes()
                    .all(|b| b.is_ascii_alphanumeric() || matches!(b, b'.' | b'-' | b'+'))
        })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn validates_handler_names() {
        for good in ["a", "catalog", "cart-2", "home"] {
            assert!(HandlerName::parse(good).is_ok(), "{good}");
        }
        for bad in ["", "2cart", "Cart", "cart_2", "c.w", &"x".repeat(64)] {
            assert!(HandlerName::parse(bad).is_err(), "{bad}");
        }
        assert!(HandlerName::queue().is_reserved());
        assert!(!HandlerName::parse("catalog").unwrap().is_reserved());
        let long = format!("{}.example.org:5432", "a".repeat(60));
        for external in [
            HandlerName::database(&"a_b".repeat(20).parse().unwrap()),
            HandlerName::service("currency").unwrap(),
            HandlerName::tcp("[::1]:6379"),
            HandlerName::tcp(&long),
        ] {
            assert!(external.is_external() && external.is_reserved());
            assert_eq!(HandlerName::parse(external.as_str()), Ok(external));
        }
        for invalid in [
            "db:",
            "db:../x",
            "tcp:",
            "tcp:a/b:1",
            "udp:a:1",
            "grpc:",
            "grpc:a.b",
        ] {
            assert!(HandlerName::parse(invalid).is_err(), "{invalid}");
        }
    }

    #[test]
    fn node_names_contain_their_machine() {
        let machine = MachineName::parse("b").unwrap();
        let catalog = NodeName::parse("catalog").unwrap();
        let moved = catalog.on(&machine);
        assert_eq!(
            (moved.as_str(), moved.machine()),
            ("catalog@b", Some(machine.clone()))
        );
        assert_eq!(moved.on(&MachineName::home()), catalog);
        let agent = NodeName::agent(&machine);
        assert_eq!((agent.as_str(), agent.machine()), ("@b", Some(machine)));
        assert!(agent.is_agent() && !moved.is_agent());
        assert_eq!(catalog.machine(), None);
        for good in [catalog, moved, agent] {
            assert_eq!(NodeName::parse(good.as_str()), Ok(good));
        }
        for bad in [
            "",
            "@",
            "catalog@",
            "catalog@b@c",
            "@@b",
            "Catalog@b",
            "catalog@B",
            "2@b",
        ] {
            assert!(NodeName::parse(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn node_names_contain_their_side() {
        let catalog = NodeName::parse("catalog@b").unwrap();
        let of_side = catalog.in_side(SideId(7));
        assert_eq!(NodeName::parse("side-7.catalog@b"), Ok(of_side.clone()));
        assert_eq!((of_side.side(), catalog.side()), (Some(SideId(7)), None));
        assert_eq!(of_side.machine(), catalog.machine());
        assert_eq!(of_side.without_side(), catalog);
        assert_eq!(NodeName::parse("side-7").unwrap().side(), None);

        for bad in [
            "side-7.",
            "side-07.a",
            "side-.a",
            "side-7.@b",
            "side-1.side-2.a",
            "a.b",
        ] {
            assert!(NodeName::parse(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn semver_range_groups_compatible_versions() {
        let range = |text: &str| InterfaceName::parse(text).unwrap().semver_range().to_owned();
        assert_eq!(range("shop:cart/cart@1.4.2"), range("shop:cart/cart@1.0.0"));
        assert_ne!(range("shop:cart/cart@1.4.2"), range("shop:cart/cart@2.0.0"));
        assert_eq!(range("shop:cart/cart@0.1.0"), range("shop:cart/cart@0.1.9"));
        assert_ne!(range("shop:cart/cart@0.1.0"), range("shop:cart/cart@0.2.0"));
        assert_ne!(
            range("wasi:keyvalue/store@0.2.0-draft"),
            range("wasi:keyvalue/store@0.2.0-draft2")
        );
        assert_eq!(
            range("shop:cart/cart@1.2.0+build.7"),
            range("shop:cart/cart@1.4.2")
        );
        assert_eq!(range("shop:cart/cart@0.0.3+a"), range("shop:cart/cart@0.0.3+b"));
        assert_eq!(range("a:b/c"), "a:b/c");
        for (version, expected) in [
            ("12.4.2", "12"),
            ("1+a-b", "1"),
            ("0.10.3", "0.10"),
            ("0.0.3+a", "0.0.3"),
            ("0", "0"),
            ("1.2.0-rc.1+a", "1.2.0-rc.1"),
        ] {
            assert_eq!(range(&format!("a:b/c@{version}")), format!("a:b/c@{expected}"));
        }
    }

    #[test]
    fn rules_cover_versions_by_semver_range() {
        let interface = |text: &str| InterfaceName::parse(text).unwrap();
        for (rule, exported, expected) in [
            ("shop:email/email", "shop:email/email@0.1.0", true),
            ("shop:email/email", "shop:email/email", true),
            ("shop:email/email@1.2.0", "shop:email/email@1.9.3", true),
            ("shop:email/email@1.2.0", "shop:email/email@2.0.0", false),
            ("shop:email/email@1.2.0", "shop:email/email", false),
            ("shop:email/mail", "shop:email/email", false),
        ] {
            let found = interface(rule).covers(&interface(exported));
            assert_eq!(found, expected, "{rule} {exported}");
        }
    }

    #[test]
    fn rejects_malformed_interfaces() {
        for bad in [
            "",
            "catalog",
            "shop:catalog",
            "shop/catalog",
            "shop:catalog/",
            ":a/b",
            "a:b/c@",
            "a:b/c@x",
        ] {
            assert!(InterfaceName::parse(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn deserialization_validates_names() {
        assert!(serde_json::from_str::<HandlerName>("\"Not OK\"").is_err());
        assert_eq!(
            serde_json::from_str::<HandlerName>("\"cart\"").unwrap().as_str(),
            "cart"
        );
    }
}
