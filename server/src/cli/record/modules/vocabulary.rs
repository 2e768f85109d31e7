//! What the usual names of folders and files say about their code. A singular also stands for its plural.

use std::path::Path;

use cleave_load_predict::names::words;

/// Layers that receive requests. Each of their files begins a feature.
const ENTRANCES: &str = "api controller endpoint entrypoint handler resolver resource route router view web";
const LAYERS: &str = "adapter application crud dal dao data database db domain dto entity form hook http infra \
    infrastructure interface manager model persistence plugin presentation repo repository schema serializer service \
    usecase validation validator";
const UTILITIES: &str = "base cache common constant core decorator enum error exception extension guard helper i18n \
    interceptor lang lib locale logger logging middleware mixin pkg shared support template templatetag type util \
    utility vendor";
const SCRIPTS_AND_SETTINGS: &str = "alembic asgi benchmark bin cli conf config configuration dev e2e example fixture \
    gruntfile gulpfile knexfile noxfile sandbox script seed seeder setting tool wsgi";
/// Files that start or assemble a program.
const ENTRY_POINTS: &str = "app index init main run server url";
/// Folders whose children are features.
const CONTAINERS: &str = "apps blueprints components contexts domains features modules packages services";
/// Folders that may have all of a program.
const SOURCE_FOLDERS: &str = "app backend lib server src";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Feature,
    Entrance,
    Layer,
    Utility,
    EntryPoint,
    Script,
}

impl Kind {
    pub(super) fn of(path: &Path) -> Self {
        Self::of_word(&words(stem(path)).concat())
    }

    pub(super) fn of_word(word: &str) -> Self {
        let lists = [
            (ENTRANCES, Self::Entrance),
            (LAYERS, Self::Layer),
            (UTILITIES, Self::Utility),
            (ENTRY_POINTS, Self::EntryPoint),
            (SCRIPTS_AND_SETTINGS, Self::Script),
        ];
        lists
            .into_iter()
            .find(|(list, _)| has(list, word))
            .map_or(Self::Feature, |(_, kind)| kind)
    }

    pub(super) fn is_layer(self) -> bool {
        matches!(self, Self::Entrance | Self::Layer)
    }
}

pub(super) fn is_container(folder: &Path) -> bool {
    has(CONTAINERS, stem(folder))
}

pub(super) fn is_source_folder(folder: &Path) -> bool {
    has(SOURCE_FOLDERS, stem(folder))
}

/// Returns the last name of a path up to its first dot.
pub(super) fn stem(path: &Path) -> &str {
    let name = path
        .file_name()
        .and_then(|name| name.to_str())
        .unwrap_or_default();
    name.split('.').next().unwrap_or(name)
}

fn has(list: &str, word: &str) -> bool {
    list.split(' ').any(|known| known == word)
}
