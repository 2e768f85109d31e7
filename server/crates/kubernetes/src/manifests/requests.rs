//! `Requests`: the CPU and the memory that a pod asks the scheduler for.
//!
//! Pods have no limits. A limit of CPU delays requests while cores are idle. A limit of memory that was measured at one
//! load kills the pod at a higher one, or while it compiles.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::ResourceRequirements;
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;

/// Says which requests of a workload are measured.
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

pub(super) struct Requests {
    measured: Measured,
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
        let millicores = measured.cores.map_or(default.millicores, millicores);
        let mebibytes = measured.resident_bytes.map_or(default.mebibytes, mebibytes);

        let amount = Amount {
            millicores: millicores.max(min.millicores),
            mebibytes: mebibytes.max(min.mebibytes),
        };
        Self { measured, amount }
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
        let source = match (self.measured.cores, self.measured.resident_bytes) {
            (Some(_), Some(_)) => "measured",
            (Some(_), None) => "memory not measured",
            (None, Some(_)) => "CPU not measured",
            (None, None) => "not measured",
        };
        BTreeMap::from([(ANNOTATION.to_owned(), source.to_owned())])
    }
}
