//! `enum_names!`: one table with the names of an enum's variants, from which all conversions follow.

/// Implements `ALL`, `as_str`, `parse` and `Display` for an enum without fields.
///
/// If the enum is serialized, the names are those in JSON. The table is apart from the definition, because the OpenAPI
/// document is derived from the source code of definitions.
#[macro_export]
macro_rules! enum_names {
    ($type:ident { $($variant:ident => $name:literal,)* }) => {
        impl $type {
            /// All variants, in the order of their table.
            pub const ALL: [Self; [$($name),*].len()] = [$(Self::$variant),*];

            /// Returns the name.
            pub fn as_str(self) -> &'static str {
                match self {
                    $(Self::$variant => $name,)*
                }
            }

            /// Returns the variant with this name.
            pub fn parse(name: &str) -> Option<Self> {
                Self::ALL.into_iter().find(|variant| variant.as_str() == name)
            }
        }

        impl std::fmt::Display for $type {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.write_str(self.as_str())
            }
        }
    };
}
