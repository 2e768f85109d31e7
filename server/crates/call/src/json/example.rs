//! Example arguments for a function, in the JSON that [`super::encode_arguments`] accepts.

use crate::wit_type::{FunctionType, WitType};

/// Returns an object with the parameters by name, or `None` if one of them cannot be written as JSON.
pub fn example_arguments(ty: &FunctionType) -> Option<String> {
    object(&ty.params)
}

/// Names of WIT need no escapes. The text is built by hand, so that the fields keep their order.
fn object(fields: &[(String, WitType)]) -> Option<String> {
    let fields = fields
        .iter()
        .map(|(name, ty)| Some(format!("\"{name}\": {}", value(ty)?)));
    Some(format!("{{{}}}", fields.collect::<Option<Vec<_>>>()?.join(", ")))
}

fn value(ty: &WitType) -> Option<String> {
    Some(match ty {
        WitType::Bool => "true".to_owned(),
        WitType::U8 | WitType::U16 | WitType::U32 | WitType::U64 => "1".to_owned(),
        WitType::S8 | WitType::S16 | WitType::S32 | WitType::S64 => "1".to_owned(),
        WitType::F32 | WitType::F64 => "1.5".to_owned(),
        WitType::Char => "\"a\"".to_owned(),
        WitType::String => "\"text\"".to_owned(),
        WitType::List(element) => format!("[{}]", value(element)?),
        WitType::Record(fields) => object(fields)?,
        WitType::Tuple(types) => {
            let values = types.iter().map(value).collect::<Option<Vec<_>>>()?;
            format!("[{}]", values.join(", "))
        }
        WitType::Variant(cases) => match cases.first()? {
            (name, Some(payload)) => format!("{{\"{name}\": {}}}", value(payload)?),
            (name, None) => format!("\"{name}\""),
        },
        WitType::Enum(names) => format!("\"{}\"", names.first()?),
        WitType::Option(_) => "null".to_owned(),
        WitType::Result(Some(ok), _) => format!("{{\"ok\": {}}}", value(ok)?),
        WitType::Result(None, _) => "{\"ok\": null}".to_owned(),
        WitType::Flags(_) => "[]".to_owned(),
        WitType::StoreBound(_) | WitType::Unsupported(_) => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::json::encode_arguments;

    fn function(params: Vec<(String, WitType)>) -> FunctionType {
        FunctionType {
            params,
            result: None,
            is_async: false,
        }
    }

    #[test]
    fn examples_of_all_types_are_accepted() {
        let named = |ty: &WitType| vec![("a".to_owned(), ty.clone())];
        let plain = [
            WitType::Bool,
            WitType::U8,
            WitType::S64,
            WitType::F32,
            WitType::Char,
            WitType::String,
            WitType::Enum(vec!["on".to_owned()]),
            WitType::Flags(vec!["on".to_owned()]),
            WitType::Variant(vec![("off".to_owned(), None)]),
            WitType::Result(None, None),
        ];
        let nested = plain.iter().flat_map(|ty| {
            [
                WitType::List(Box::new(ty.clone())),
                WitType::Option(Box::new(ty.clone())),
                WitType::Record(named(ty)),
                WitType::Tuple(vec![ty.clone(), WitType::U8]),
                WitType::Variant(vec![("some".to_owned(), Some(ty.clone()))]),
                WitType::Result(Some(Box::new(ty.clone())), None),
            ]
        });

        for ty in nested.chain(plain.iter().cloned()) {
            let function = function(named(&ty));
            let example = example_arguments(&function).unwrap();
            let json: serde_json::Value = serde_json::from_str(&example).unwrap();
            let encoded = encode_arguments(&function, &json);
            assert!(encoded.is_ok(), "{example}: {encoded:?}");
        }
        let resource = function(named(&WitType::StoreBound("resource")));
        assert_eq!(example_arguments(&resource), None);
    }
}
