//! `ProtosFile`: stores the generated `.proto` files, so that their field numbers outlast a restart.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use cleave_common::atomic_file;
use cleave_queue_engines::StoreId;

use crate::stores::document_id;

/// A JSON object with the texts by their names, and with the id of the file.
pub(crate) const PROTOS_FILE: &str = "protos.json";

type Texts = BTreeMap<String, String>;

pub(crate) struct ProtosFile {
    path: PathBuf,
    id: String,
}

impl ProtosFile {
    /// Reads the file, if it exists. One without an id gets it now.
    pub(crate) fn open(data: &Path) -> anyhow::Result<(Self, Texts)> {
        let path = data.join(PROTOS_FILE);
        let read = || anyhow::Ok(serde_json::from_slice::<Texts>(&std::fs::read(&path)?)?);
        let texts = path.exists().then(read).transpose().with_context(|| {
            format!(
                "cannot read `{}`; restore it, or delete it if no gRPC client depends on its field numbers",
                path.display()
            )
        })?;

        let mut texts = texts.unwrap_or_default();
        let id = texts.remove(document_id::KEY);
        let lacks_id = id.is_none() && !texts.is_empty();
        let file = Self {
            path,
            id: id.unwrap_or_else(|| StoreId::random().as_str().to_owned()),
        };
        if lacks_id {
            file.store(&texts);
        }
        Ok((file, texts))
    }

    /// Writes the file, and waits for the disk.
    pub(crate) fn store(&self, texts: &Texts) {
        let mut document = texts.clone();
        document.insert(document_id::KEY.to_owned(), self.id.clone());
        let json = serde_json::to_vec_pretty(&document).expect("names and texts");

        if let Err(error) = atomic_file::write_private(&self.path, &json) {
            let path = self.path.display();
            tracing::error!(%error, "cannot write `{path}`; the numbers of gRPC fields may change at the next start");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn file_without_an_id_keeps_its_texts_and_gets_a_lasting_id() {
        let data = tempfile::tempdir().unwrap();
        let path = data.path().join(PROTOS_FILE);
        std::fs::write(&path, r#"{"shop.proto": "text"}"#).unwrap();

        let (first, texts) = ProtosFile::open(data.path()).unwrap();
        let (second, texts_again) = ProtosFile::open(data.path()).unwrap();
        assert_eq!(texts, Texts::from([("shop.proto".to_owned(), "text".to_owned())]));
        assert_eq!((second.id, texts_again), (first.id, texts));
    }
}
