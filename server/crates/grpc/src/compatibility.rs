//! Tells if the clients of a public function survive a change of its type. Values are matched by name, as in JSON.

use cleave_call::wit_type::{FunctionType, WitType};

/// Returns the reasons why a client of `old` cannot call `new`. Each names the value.
pub(crate) fn breaking_changes(old: &FunctionType, new: &FunctionType) -> Vec<String> {
    let mut comparison = Comparison {
        is_request: true,
        reasons: Vec::new(),
    };
    comparison.fields("", &old.params, &new.params);
    comparison.is_request = false;
    comparison.payloads("result", new.result.as_ref(), old.result.as_ref());
    comparison.reasons
}

/// Checks that each value which one side sends is one that the other side reads.
struct Comparison {
    /// In a request, the old type sends, and the reader refuses fields that it does not know.
    is_request: bool,
    reasons: Vec<String>,
}

impl Comparison {
    fn values(&mut self, path: &str, sent: &WitType, read: &WitType) {
        match (sent, read) {
            (WitType::Record(sent), WitType::Record(read)) => self.fields(&format!("{path}."), sent, read),
            (WitType::Variant(sent), WitType::Variant(read)) => {
                for (case, sent) in sent {
                    match find(read, case) {
                        Some(read) => self.payloads(&format!("{path}.{case}"), sent.as_ref(), read.as_ref()),
                        None => self.unknown_case(path, case),
                    }
                }
            }
            (WitType::Enum(sent), WitType::Enum(read)) | (WitType::Flags(sent), WitType::Flags(read)) => {
                for case in sent.iter().filter(|case| !read.contains(case)) {
                    self.unknown_case(path, case);
                }
            }
            (WitType::List(sent), WitType::List(read)) | (WitType::Option(sent), WitType::Option(read)) => {
                self.values(path, sent, read);
            }
            (WitType::Tuple(sent), WitType::Tuple(read)) if sent.len() == read.len() => {
                for (at, (sent, read)) in sent.iter().zip(read).enumerate() {
                    self.values(&format!("{path}.{at}"), sent, read);
                }
            }
            (WitType::Result(ok, err), WitType::Result(read_ok, read_err)) => {
                self.payloads(path, ok.as_deref(), read_ok.as_deref());
                self.payloads(&format!("{path}.err"), err.as_deref(), read_err.as_deref());
            }
            _ if sent == read => {}
            _ => self.reasons.push(format!("`{path}` has another type")),
        }
    }

    fn payloads(&mut self, path: &str, sent: Option<&WitType>, read: Option<&WitType>) {
        match (sent, read) {
            (Some(sent), Some(read)) => self.values(path, sent, read),
            (None, None) => {}
            _ => self.reasons.push(format!("`{path}` has another type")),
        }
    }

    fn fields(&mut self, prefix: &str, sent: &[(String, WitType)], read: &[(String, WitType)]) {
        for (name, ty) in read {
            let path = format!("{prefix}{name}");
            match find(sent, name) {
                Some(sent) => self.values(&path, sent, ty),
                None if matches!(ty, WitType::Option(_)) => {}
                None if self.is_request => self.reasons.push(format!("`{path}` is new and no `option`")),
                None => self.reasons.push(format!("`{path}` was removed")),
            }
        }
        if self.is_request {
            let unknown = sent.iter().filter(|(name, _)| find(read, name).is_none());
            self.reasons
                .extend(unknown.map(|(name, _)| format!("`{prefix}{name}` was removed")));
        }
    }

    fn unknown_case(&mut self, path: &str, case: &str) {
        let change = if self.is_request { "has lost the" } else { "has the new" };
        self.reasons.push(format!("`{path}` {change} case `{case}`"));
    }
}

fn find<'m, T>(members: &'m [(String, T)], name: &str) -> Option<&'m T> {
    members.iter().find(|(other, _)| other == name).map(|(_, ty)| ty)
}
