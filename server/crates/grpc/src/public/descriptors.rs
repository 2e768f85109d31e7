//! The descriptors of all public services as one set, for reflection.
//!
//! Each service has its own pool. Different files of two pools can have one name, and one file can have two names. But
//! a client needs exactly one name for each file.

use std::collections::{HashMap, HashSet};

use prost::Message as _;
use prost_reflect::DescriptorPool;

/// The field `file` of a `FileDescriptorSet`.
const FILE: u32 = 1;

/// Returns an encoded `FileDescriptorSet`. In each pool, a file must follow its imports.
pub(super) fn merge<'p>(pools: impl Iterator<Item = &'p DescriptorPool>) -> Vec<u8> {
    let mut set = Vec::new();
    let mut taken = HashSet::new();
    let mut by_content = HashMap::new();
    for pool in pools {
        let mut names: HashMap<String, String> = HashMap::new();
        for file in pool.files() {
            let mut copy = file.file_descriptor_proto().clone();
            copy.name = None;
            for import in &mut copy.dependency {
                if let Some(name) = names.get(import) {
                    import.clone_from(name);
                }
            }

            let name = by_content.entry(copy.encode_to_vec()).or_insert_with(|| {
                let folder = file.package_name().replace('.', "/");
                let folder = if folder.is_empty() { "other" } else { &folder };
                let mut name = file.name().to_owned();
                while !taken.insert(name.clone()) {
                    name = format!("{folder}/{name}");
                }
                copy.name = Some(name.clone());
                // Only the original has the values of custom options.
                let is_same = copy == *file.file_descriptor_proto();
                let encoded = if is_same { file.encode_to_vec() } else { copy.encode_to_vec() };
                prost::encoding::bytes::encode(FILE, &encoded, &mut set);
                name
            });
            names.insert(file.name().to_owned(), name.clone());
        }
    }
    set
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::proto_file;

    #[test]
    fn each_file_has_one_name_of_its_own() {
        let root = tempfile::tempdir().unwrap();
        let paths = [("v1", ""), ("v2", "import 'v1/money.proto';")].map(|(version, import)| {
            let folder = root.path().join(version);
            std::fs::create_dir(&folder).unwrap();
            let head = format!("syntax = 'proto3'; package {version};");
            std::fs::write(folder.join("money.proto"), format!("{head} message Money {{}}")).unwrap();
            let service = "import 'money.proto'; service Stock { rpc Price(Money) returns (Money); }";
            std::fs::write(folder.join("stock.proto"), format!("{head} {import} {service}")).unwrap();
            folder.join("stock.proto")
        });

        for (includes, first) in [
            (vec![], "stock.proto"),
            (vec![root.path().to_owned()], "v1/stock.proto"),
        ] {
            let pools = paths
                .clone()
                .map(|path| proto_file::read_all(&[path], &includes).unwrap().0);
            let merged = DescriptorPool::decode(&*merge(pools.iter())).unwrap();
            let names: Vec<_> = merged.files().map(|file| file.name().to_owned()).collect();
            assert_eq!(names, ["money.proto", first, "v2/money.proto", "v2/stock.proto"]);
        }
    }
}
