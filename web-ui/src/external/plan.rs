//! `Plan`: the merges and splits that the user tries on the map of external services. It is a part of the address.

use cleave_protocol::api::external_edges::EdgeEndKind;
use cleave_protocol::api::predictions::PredictionRequest;

use super::diagram::Part;

/// The characters that separate names and groups in the address, and how a name contains them.
const ESCAPES: [(&str, &str); 3] = [("%", "%25"), (",", "%2C"), (";", "%3B")];

/// Changes to predict, and the settings of the prediction.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Plan {
    /// Groups of at least two services.
    pub merge: Vec<Vec<String>>,
    /// Modules with a process of their own.
    pub split: Vec<String>,
    /// Attribute that names the modules. By default the server chooses it.
    pub by: Option<String>,
    pub call_cost_us: Option<u64>,
}

impl Plan {
    /// Reads the address parameters `merge`, `split`, `by` and `call_cost_us`.
    pub fn parse(parameter: impl Fn(&str) -> Option<String>) -> Self {
        let merge = parameter("merge").unwrap_or_default();
        let groups = merge.split(';').map(parse_names);
        Self {
            merge: groups.filter(|group| group.len() > 1).collect(),
            split: parse_names(&parameter("split").unwrap_or_default()),
            by: parameter("by").filter(|by| !by.is_empty()),
            call_cost_us: parameter("call_cost_us").and_then(|us| us.parse().ok()),
        }
    }

    /// Returns the address parameters.
    pub fn parameters(&self) -> Vec<(&'static str, String)> {
        let groups: Vec<String> = self.merge.iter().map(|group| join_names(group)).collect();
        let mut all = vec![
            ("merge", groups.join(";")),
            ("split", join_names(&self.split)),
            ("by", self.by.clone().unwrap_or_default()),
            (
                "call_cost_us",
                self.call_cost_us.map(|us| us.to_string()).unwrap_or_default(),
            ),
        ];
        all.retain(|(_, value)| !value.is_empty());
        all
    }

    /// Returns true if something is merged or split off.
    pub fn has_changes(&self) -> bool {
        !self.merge.is_empty() || !self.split.is_empty()
    }

    /// Returns only the settings. Their prediction is the ranking.
    #[must_use]
    pub fn without_changes(&self) -> Self {
        Self {
            merge: Vec::new(),
            split: Vec::new(),
            ..self.clone()
        }
    }

    /// Returns the request for the traces between two times.
    pub fn request(&self, (since, until): (Option<u64>, Option<u64>)) -> PredictionRequest {
        PredictionRequest {
            merge: self.merge.clone(),
            split: self.split.clone(),
            by: self.by.clone(),
            call_cost_ns: self.call_cost_us.map(|us| us.saturating_mul(1_000)),
            since,
            until,
            ..PredictionRequest::default()
        }
    }

    /// Returns the position of the group of a merged service.
    pub fn group_of(&self, service: &str) -> Option<usize> {
        self.merge
            .iter()
            .position(|group| group.iter().any(|name| name == service))
    }

    /// Returns the name in `split` that selects a module: its own, or that of a package around it.
    pub fn split_of(&self, module: &str) -> Option<&str> {
        let is_below = |rest: &str| rest.is_empty() || rest.starts_with(['.', '/', ':', '\\']);
        let mut names = self.split.iter().map(String::as_str);
        names.find(|name| module.strip_prefix(name).is_some_and(is_below))
    }

    /// Returns the plan after a part was moved to the process of `target`, or else to one of its own. Returns `None` if
    /// that changes nothing or cannot be predicted: a module can only leave its service and return to it.
    pub fn moved(&self, part: &Part, target: Option<&Part>) -> Option<Self> {
        let service = self.service_around(part);
        let target = match target {
            Some(target) => Some(self.service_around(target)?),
            None => None,
        };
        let is_with = |service: &str| {
            let group = self.group_of(service);
            target
                .is_some_and(|target| target == service || group.is_some() && group == self.group_of(target))
        };
        let mut plan = self.clone();
        match part {
            Part::Module { name, .. } if target.is_none() && service.is_some() => {
                plan.split.push(name.clone())
            }
            Part::Module { name, service } if is_with(service) => plan
                .split
                .retain(|split| Some(split.as_str()) != self.split_of(name)),
            Part::End { name, .. } if !is_with(service?) => plan.regroup(name, target),
            _ => {}
        }
        (plan != *self).then_some(plan)
    }

    /// Returns the service in whose process a part runs, if there is one.
    pub fn service_around<'p>(&self, part: &'p Part) -> Option<&'p str> {
        match part {
            Part::End {
                name,
                kind: EdgeEndKind::Service,
            } => Some(name),
            Part::Module { name, service } if self.split_of(name).is_none() => Some(service),
            _ => None,
        }
    }

    fn regroup(&mut self, service: &str, target: Option<&str>) {
        for group in &mut self.merge {
            group.retain(|name| name != service);
        }
        if let Some(target) = target {
            match self.group_of(target) {
                Some(at) => self.merge[at].push(service.to_owned()),
                None => self.merge.push(vec![target.to_owned(), service.to_owned()]),
            }
        }
        self.merge.retain(|group| group.len() > 1);
    }
}

fn join_names(names: &[String]) -> String {
    let escape = |name: &String| {
        ESCAPES
            .iter()
            .fold(name.clone(), |name, (plain, code)| name.replace(plain, code))
    };
    names.iter().map(escape).collect::<Vec<_>>().join(",")
}

fn parse_names(text: &str) -> Vec<String> {
    let escapes = || ESCAPES.iter().rev();
    let unescape =
        |name: &str| escapes().fold(name.to_owned(), |name, (plain, code)| name.replace(code, plain));
    text.split(',')
        .filter(|name| !name.is_empty())
        .map(unescape)
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn plan(merge: &str, split: &str) -> Plan {
        Plan::parse(|name| {
            [("merge", merge), ("split", split)]
                .iter()
                .find(|(known, _)| *known == name)
                .map(|(_, value)| (*value).to_owned())
        })
    }

    #[test]
    fn names_with_separators_round_trip() {
        let names = ["库存", "a,b;c", "%2C"].map(str::to_owned).to_vec();
        let plan = Plan {
            merge: vec![names.clone(); 2],
            split: names,
            by: Some("scope".to_owned()),
            call_cost_us: Some(300),
        };
        let parameters = plan.parameters();
        let parameter = |name: &str| Some(parameters.iter().find(|(known, _)| *known == name)?.1.clone());
        assert_eq!(Plan::parse(parameter), plan);
    }

    #[test]
    fn a_service_is_in_at_most_one_group() {
        let moved = |merge, name, target: Option<&str>| {
            plan(merge, "").moved(&Part::service(name), target.map(Part::service).as_ref())
        };
        assert_eq!(moved("", "b", Some("a")), Some(plan("a,b", "")));
        assert_eq!(moved("a,b;c,d", "b", Some("d")), Some(plan("c,d,b", "")));
        assert_eq!(moved("a,b,c", "b", None), Some(plan("a,c", "")));
        assert_eq!(moved("a,b", "a", Some("b")), None);
        assert_eq!(moved("a,b", "c", None), None);
    }

    #[test]
    fn a_module_only_leaves_its_service_and_returns() {
        let module = Part::Module {
            name: "m".to_owned(),
            service: "a".to_owned(),
        };
        let own = Part::service("a");
        let other = Part::service("b");
        let apart = plan("", "m");
        assert_eq!(Plan::default().moved(&module, None), Some(apart.clone()));
        assert_eq!(apart.moved(&module, Some(&own)), Some(Plan::default()));
        assert_eq!(apart.moved(&module, None), None);
        assert_eq!(
            ["m.sub", "more"].map(|name| apart.split_of(name)),
            [Some("m"), None]
        );
        assert_eq!(apart.moved(&module, Some(&other)), None);
        assert_eq!(apart.moved(&other, Some(&module)), None);
        assert_eq!(
            Plan::default().moved(&other, Some(&module)),
            Some(plan("a,b", ""))
        );
    }
}
