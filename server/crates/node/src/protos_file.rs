//! `ProtosFile`: stores the generated `.proto` files, so that their field numbers outlast a restart.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use cleave_common::document::{Backup, Declaration, Document, RefuseStart};
use cleave_queue_engines::StoreId;

use crate::stores::document_id::Identified;

pub(crate) const PROTOS: Document<Identified<Texts>, RefuseStart> = Document {
    declaration: Declaration {
        name: "protos.json",
        backup: Backup::Always,
        is_replicated: true,
        has_id: true,
        risk: "gRPC fields can get other numbers",
    },
    format: Identified::FORMAT,
    on_damage: RefuseStart,
};

/// The texts of the files, by their names.
type Texts = BTreeMap<String, String>;

pub(crate) struct ProtosFile {
    data: PathBuf,
    id: StoreId,
}

impl ProtosFile {
    /// Reads the file, if it exists. One without an id gets it now.
    pub(crate) fn open(data: &Path) -> anyhow::Result<(Self, Texts)> {
        let Identified { id, content: texts } = PROTOS.read(data)?.unwrap_or_default();
        let lacks_id = id.is_none() && !texts.is_empty();
        let file = Self {
            data: data.to_owned(),
            id: id.unwrap_or_else(StoreId::random),
        };
        if lacks_id {
            file.store(&texts);
        }
        Ok((file, texts))
    }

    /// Writes the file, and waits for the disk.
    pub(crate) fn store(&self, texts: &Texts) {
        let document = Identified {
            id: Some(self.id.clone()),
            content: texts.clone(),
        };
        PROTOS.write_or_warn(&self.data, &document);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn file_without_an_id_keeps_its_texts_and_gets_a_lasting_id() {
        let data = tempfile::tempdir().unwrap();
        let path = PROTOS.path(data.path());
        std::fs::write(&path, r#"{"shop.proto": "text"}"#).unwrap();

        let (first, texts) = ProtosFile::open(data.path()).unwrap();
        let (second, texts_again) = ProtosFile::open(data.path()).unwrap();
        assert_eq!(texts, Texts::from([("shop.proto".to_owned(), "text".to_owned())]));
        assert_eq!((second.id, texts_again), (first.id, texts));
    }
}
