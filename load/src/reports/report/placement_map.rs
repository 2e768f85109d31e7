//! Placements as a JSON map from names to results, in the order of the report.

use std::fmt;

use serde::de::{MapAccess, Visitor};
use serde::{Deserializer, Serializer};

use super::PlacementResult;

pub(super) fn serialize<S: Serializer>(
    placements: &[PlacementResult],
    serializer: S,
) -> Result<S::Ok, S::Error> {
    serializer.collect_map(placements.iter().map(|placement| (&placement.name, placement)))
}

pub(super) fn deserialize<'de, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<Vec<PlacementResult>, D::Error> {
    struct InOrder;

    impl<'de> Visitor<'de> for InOrder {
        type Value = Vec<PlacementResult>;

        fn expecting(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
            out.write_str("a map of placements")
        }

        fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Self::Value, A::Error> {
            let mut placements = Vec::new();
            while let Some((name, placement)) = map.next_entry::<String, PlacementResult>()? {
                placements.push(PlacementResult { name, ..placement });
            }
            Ok(placements)
        }
    }

    deserializer.deserialize_map(InOrder)
}
