//! `Requests`: the CPU and the memory that a pod asks the scheduler for.
//!
//! Pods have no limits. A limit of CPU delays requests while cores are idle. A limit of memory that was measured at one
//! load kills the pod at a higher one, or while it compiles.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::ResourceRequirements;
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;

/// Says which requests of a workload are measured, and which are a minimum instead.
const ANNOTATION: &str = "cleave/requests";
/// Room above the measured memory, for more instances than the run has needed.
const MEMORY_FACTOR: f64 = 1.5;

const POD_DEFAULT: Amount = Amount {
    millicores: 100,
    mebibytes: 128,
};
const POD_MIN: Amount = Amount {
    millicores: 50,
    mebibytes: 64,
};
/// Home also compiles all handlers and stores the traces, which a short run does not show.
const HOME_MIN: Amount = Amount {
    millicores: 250,
    mebibytes: 512,
};

/// What a run has found for one pod.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub struct Measured {
    /// Cores to provide, with their reserve.
    pub cores: Option<f64>,
    pub resident_bytes: Option<u64>,
}

#[derive(Clone, Copy)]
struct Amount {
    millicores: u64,
    mebibytes: u64,
}

/// Where the amount of one resource comes from.
#[derive(Clone, Copy, PartialEq)]
enum Source {
    Measured,
    Minimum,
    NotMeasured,
}

impl Source {
    fn of(measured: Option<u64>, min: u64) -> Self {
        match measured {
            Some(amount) if amount < min => Self::Minimum,
            Some(_) => Self::Measured,
            None => Self::NotMeasured,
        }
    }

    fn as_str(self) -> &'static str {
        match self {
            Self::Measured => "measured",
            Self::Minimum => "raised to the minimum",
            Self::NotMeasured => "not measured",
        }
    }
}

pub(super) struct Requests {
    cpu: Source,
    memory: Source,
    amount: Amount,
}

impl Requests {
    pub(super) fn of_home(measured: Measured) -> Self {
        Self::new(measured, HOME_MIN, HOME_MIN)
    }

    pub(super) fn of_pod(measured: Measured) -> Self {
        Self::new(measured, POD_DEFAULT, POD_MIN)
    }

    fn new(measured: Measured, default: Amount, min: Amount) -> Self {
        let millicores = |cores: f64| (cores * 1_000.0).ceil() as u64;
        let mebibytes = |bytes: u64| ((bytes as f64 * MEMORY_FACTOR) as u64).div_ceil(1 << 20);
        let millicores = measured.cores.map(millicores);
        let mebibytes = measured.resident_bytes.map(mebibytes);

        let amount = Amount {
            millicores: millicores.unwrap_or(default.millicores).max(min.millicores),
            mebibytes: mebibytes.unwrap_or(default.mebibytes).max(min.mebibytes),
        };
        Self {
            cpu: Source::of(millicores, min.millicores),
            memory: Source::of(mebibytes, min.mebibytes),
            amount,
        }
    }

    pub(super) fn resources(&self) -> ResourceRequirements {
        let cpu = Quantity(format!("{}m", self.amount.millicores));
        let memory = Quantity(format!("{}Mi", self.amount.mebibytes));
        ResourceRequirements {
            requests: Some(BTreeMap::from([
                ("cpu".to_owned(), cpu),
                ("memory".to_owned(), memory),
            ])),
            ..ResourceRequirements::default()
        }
    }

    pub(super) fn annotations(&self) -> BTreeMap<String, String> {
        let source = match (self.cpu, self.memory) {
            (cpu, memory) if cpu == memory => cpu.as_str().to_owned(),
            (Source::Measured, memory) => format!("memory {}", memory.as_str()),
            (cpu, Source::Measured) => format!("CPU {}", cpu.as_str()),
            (cpu, memory) => format!("CPU {}, memory {}", cpu.as_str(), memory.as_str()),
        };
        BTreeMap::from([(ANNOTATION.to_owned(), source)])
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn annotation_says_where_a_minimum_replaces_the_measurement() {
        for (cores, resident_bytes, expected) in [
            (Some(0.2), Some(140 << 20), "raised to the minimum"),
            (Some(0.25), Some(400 << 20), "measured"),
            (Some(0.2), Some(400 << 20), "CPU raised to the minimum"),
            (Some(0.5), Some(140 << 20), "memory raised to the minimum"),
            (Some(0.2), None, "CPU raised to the minimum, memory not measured"),
            (None, None, "not measured"),
        ] {
            let requests = Requests::of_home(Measured {
                cores,
                resident_bytes,
            });
            assert_eq!(requests.annotations()[ANNOTATION], expected);
        }
    }
}
