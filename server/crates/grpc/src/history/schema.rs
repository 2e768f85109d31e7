//! `Schema`: the descriptors of a service at one time, in a form that can be stored and sent.

use std::sync::{Arc, OnceLock};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use cleave_protocol::{InvalidInput, invalid};
use prost_reflect::DescriptorPool;
use serde::{Deserialize, Serialize};

use crate::proto_file;

/// Descriptors without comments.
#[derive(Debug, Serialize, Deserialize)]
pub struct Schema {
    /// A hash of the descriptors.
    pub(super) id: String,
    /// A `FileDescriptorSet` in base64.
    descriptors: String,
    #[serde(skip)]
    pool: OnceLock<Option<DescriptorPool>>,
}

impl Schema {
    pub(crate) fn new(pool: &DescriptorPool) -> Arc<Self> {
        let encoded = proto_file::encode_without_comments(pool);
        Arc::new(Self {
            id: id_of(&encoded),
            descriptors: STANDARD.encode(encoded),
            pool: Some(pool.clone()).into(),
        })
    }

    pub(crate) fn id(&self) -> &str {
        &self.id
    }

    pub(super) fn size_bytes(&self) -> usize {
        self.descriptors.len()
    }

    pub(crate) fn pool(&self) -> Result<&DescriptorPool, InvalidInput> {
        let decode = || {
            let encoded = STANDARD.decode(&self.descriptors).ok();
            DescriptorPool::decode(&*encoded.filter(|encoded| id_of(encoded) == self.id)?).ok()
        };
        let damaged = || {
            invalid!(
                "the remembered schema {} is damaged; restore the data directory",
                self.id
            )
        };
        self.pool.get_or_init(decode).as_ref().ok_or_else(damaged)
    }
}

impl PartialEq for Schema {
    fn eq(&self, other: &Self) -> bool {
        self.id == other.id
    }
}

fn id_of(encoded: &[u8]) -> String {
    blake3::hash(encoded).to_hex()[..16].to_owned()
}
