//! Runs a system as it is, or with two services merged. Times are in ms.
//!
//! No draw depends on a time or on the merge, so all runs of a system have the same draws. A merge removes the transport,
//! the proxies and the frameworks on both sides. Real work, outliers and the waiting for a busy worker stay.

use cleave_protocol::{Span, SpanKind};

use crate::random::Random;
use crate::recorder::{self, Event, Role};
use crate::system::{Endpoint, Shape, Step, Style, System};

const REQUESTS: usize = 210;
const HEALTH_CHECKS: usize = 30;

pub struct Recording {
    pub traces: Vec<Vec<Span>>,
    /// Durations of the first spans, by operation.
    pub latencies: Vec<Vec<f64>>,
    /// How long each call of the busy service waited.
    waits: Vec<f64>,
}

pub fn record(system: &System) -> Recording {
    let mut run = Run::new(system, None, Vec::new());
    let mut traces = Vec::new();
    let latencies = run.requests(|events| traces.push(recorder::export(system, traces.len(), events)));
    for (index, service) in system
        .services
        .iter()
        .enumerate()
        .filter(|(_, service)| service.health_checks)
    {
        for check in 0..HEALTH_CHECKS {
            run.events.clear();
            let start = (check * REQUESTS / HEALTH_CHECKS) as f64 * system.interval;
            let span = run.open(Role::Server("/health"), index, None, start);
            run.events[span].end = start + run.time(service.server_framework) + run.outlier();
            traces.push(recorder::export(system, traces.len(), &run.events));
        }
    }
    Recording {
        traces,
        latencies,
        waits: run.waits,
    }
}

/// Returns the latencies by operation that the recorded requests have after the merge.
pub fn merge(system: &System, now: &Recording, pair: [usize; 2]) -> Vec<Vec<f64>> {
    Run::new(system, Some(pair), now.waits.clone()).requests(|_| {})
}

/// What one call costs besides the callee's work.
struct Costs {
    transport: f64,
    client_framework: f64,
    server_framework: f64,
    /// Time in each of the proxies.
    proxy: f64,
}

/// A method that gets a `start` returns the time at which its caller goes on.
struct Run<'a> {
    system: &'a System,
    merged: Option<[usize; 2]>,
    random: Random,
    /// The spans of the current request.
    events: Vec<Event<'a>>,
    waits: Vec<f64>,
    queued_calls: usize,
    worker_free_at: f64,
}

impl<'a> Run<'a> {
    fn new(system: &'a System, merged: Option<[usize; 2]>, waits: Vec<f64>) -> Self {
        Self {
            system,
            merged,
            random: Random(!system.seed),
            events: Vec::new(),
            waits,
            queued_calls: 0,
            worker_free_at: 0.0,
        }
    }

    fn requests(&mut self, mut export: impl FnMut(&[Event<'_>])) -> Vec<Vec<f64>> {
        let system = self.system;
        let mut latencies = vec![Vec::new(); system.operations.len()];
        let internet = if system.has(Shape::Browser) { self.random.between(30.0, 180.0) } else { 0.0 };
        let mut arrival = internet;
        for _ in 0..REQUESTS {
            self.events.clear();
            arrival += self.random.exponential(system.interval);
            let index = self.random.within(0..latencies.len());
            let operation = &system.operations[index];
            let one_way = self.time(internet) / 2.0;
            let browser = system
                .has(Shape::Browser)
                .then(|| self.open(Role::Browser(&operation.route), 0, None, arrival - one_way));
            let framework = self.time(system.services[0].server_framework);
            let server = self.open(Role::Server(&operation.route), 0, browser, arrival);
            let end = self.serve(server, &operation.steps, framework);
            if let Some(browser) = browser {
                self.close(browser, end + one_way);
            }
            latencies[index].push(self.events[0].end - self.events[0].start);
            export(&self.events);
        }
        latencies
    }

    fn time(&mut self, median: f64) -> f64 {
        self.random.around(median, self.system.spread)
    }

    /// Returns 0, or rarely a pause such as that of a garbage collection.
    fn outlier(&mut self) -> f64 {
        if self.random.chance(0.005) { self.random.between(10.0, 100.0) } else { 0.0 }
    }

    fn open(&mut self, role: Role<'a>, service: usize, parent: Option<usize>, start: f64) -> usize {
        self.events.push(Event {
            role,
            service,
            parent,
            start,
            end: start,
            failed: false,
        });
        self.events.len() - 1
    }

    fn open_child(&mut self, role: Role<'a>, parent: usize, start: f64) -> usize {
        self.open(role, self.events[parent].service, Some(parent), start)
    }

    fn close(&mut self, span: usize, end: f64) -> f64 {
        self.events[span].end = end;
        end
    }

    /// Runs the steps and the framework in a span that was just opened, and closes it.
    fn serve(&mut self, span: usize, steps: &'a [Step], framework: f64) -> f64 {
        let start = self.events[span].start + 0.6 * framework + self.outlier();
        let end = self.steps(steps, span, start);
        self.close(span, end + 0.4 * framework)
    }

    fn steps(&mut self, steps: &'a [Step], parent: usize, start: f64) -> f64 {
        steps.iter().fold(start, |now, step| self.step(step, parent, now))
    }

    fn step(&mut self, step: &'a Step, parent: usize, start: f64) -> f64 {
        match step {
            Step::Work(time) => start + self.time(*time),
            Step::Statement(time) => {
                let span = self.open_child(Role::Statement, parent, start);
                let end = start + self.time(*time) + self.outlier();
                self.close(span, end)
            }
            Step::Span(name, steps) => {
                let span = self.open_child(Role::Application(name), parent, start);
                let end = self.steps(steps, span, start);
                self.close(span, end)
            }
            Step::Concurrent { workers, branches } => {
                let mut free_at = vec![start; *workers];
                for branch in branches {
                    free_at.sort_by(f64::total_cmp);
                    free_at[0] = self.steps(branch, parent, free_at[0]);
                }
                free_at.into_iter().fold(start, f64::max)
            }
            Step::Call(style, endpoint) => self.call(*style, endpoint, parent, start),
        }
    }

    fn call(&mut self, style: Style, endpoint: &'a Endpoint, parent: usize, start: f64) -> f64 {
        match style {
            Style::Plain | Style::Streamed(_) | Style::Queued => {
                self.http(style, endpoint, parent, start, false)
            }
            Style::Retried => {
                let mut now = start;
                for backoff in [2.0, 4.0] {
                    if !self.random.chance(0.25) {
                        break;
                    }
                    now = self.http(style, endpoint, parent, now, true) + self.time(backoff);
                }
                self.http(style, endpoint, parent, now, false)
            }
            Style::Unawaited => {
                self.http(style, endpoint, parent, start, false);
                start + self.time(0.05)
            }
            Style::Covered => {
                let cover = self.open_child(Role::Cover, parent, start);
                let end = self.http(style, endpoint, parent, start, false);
                self.close(cover, end)
            }
            Style::QueueReply | Style::Message => self.message(style, endpoint, parent, start),
        }
    }

    fn costs(&mut self, caller: usize, callee: usize) -> Costs {
        let services = &self.system.services;
        let kept = if self.merged == Some([caller, callee]) { 0.0 } else { 1.0 };
        Costs {
            transport: kept * self.time(services[caller].transports[callee]),
            client_framework: kept * self.time(services[caller].client_framework),
            server_framework: kept * self.time(services[callee].server_framework),
            proxy: kept * self.time(0.3),
        }
    }

    fn http(&mut self, style: Style, endpoint: &'a Endpoint, parent: usize, start: f64, fails: bool) -> f64 {
        let caller = self.events[parent].service;
        let callee = endpoint.service;
        let costs = self.costs(caller, callee);
        let proxies = if self.system.has(Shape::Sidecars) {
            vec![
                (Role::Sidecar(SpanKind::Client), caller),
                (Role::Sidecar(SpanKind::Server), callee),
            ]
        } else if self.system.has(Shape::SharedProxy) {
            vec![
                (Role::Proxy(SpanKind::Server), 0),
                (Role::Proxy(SpanKind::Client), 0),
            ]
        } else {
            Vec::new()
        };
        // Each span on the way adds one leg in each direction.
        let legs = 2.0 * (proxies.len() + 1) as f64;
        let leg = (costs.transport + costs.proxy * proxies.len() as f64) / legs;

        let mut now = start + 0.4 * costs.client_framework;
        let client = self.open_child(Role::Client(callee, &endpoint.route), parent, now);
        let mut innermost = client;
        for (role, service) in proxies {
            now += leg;
            innermost = self.open(role, service, Some(innermost), now);
        }
        now += leg + self.outlier();
        if style == Style::Queued {
            now += self.wait(now);
        }
        let server = self.open(Role::Server(&endpoint.route), callee, Some(innermost), now);
        let steps = if fails { &endpoint.steps[..1] } else { &endpoint.steps };
        now = self.serve(server, steps, costs.server_framework);
        if style == Style::Queued {
            self.worker_free_at = now;
        }

        let body = if let Style::Streamed(body) = style { self.time(body) } else { 0.0 };
        for span in (client..=server).rev() {
            self.events[span].failed = fails;
            if span != server {
                now += leg;
            }
            self.close(span, if span == client { now } else { now + body });
        }
        now + body + 0.6 * costs.client_framework
    }

    /// Returns how long a call waits for the busy worker. After a merge it waits as long as it did before.
    fn wait(&mut self, arrival: f64) -> f64 {
        if self.merged.is_none() {
            self.waits.push((self.worker_free_at - arrival).max(0.0));
        }
        self.queued_calls += 1;
        self.waits[self.queued_calls - 1]
    }

    /// The transport is the way through the broker in both directions. Publishing takes a part of it.
    fn message(&mut self, style: Style, endpoint: &'a Endpoint, parent: usize, start: f64) -> f64 {
        let caller = self.events[parent].service;
        let costs = self.costs(caller, endpoint.service);
        let publishing = 0.1 * costs.transport;
        let one_way = 0.5 * costs.transport;

        let sent = start + 0.4 * costs.client_framework;
        let producer = self.open_child(Role::Publish(&endpoint.route), parent, sent);
        self.close(producer, sent + publishing);
        let delivered = sent + one_way + self.outlier();
        let consumer = self.open(
            Role::Process(&endpoint.route),
            endpoint.service,
            Some(producer),
            delivered,
        );
        let served = self.serve(consumer, &endpoint.steps, costs.server_framework);
        if style == Style::Message {
            return sent + publishing;
        }

        let reply = self.open_child(Role::Publish("/replies"), consumer, served);
        self.close(reply, served + publishing);
        self.close(consumer, served + publishing);
        let receiver = self.open(Role::Process("/replies"), caller, Some(reply), served + one_way);
        self.close(receiver, served + one_way + 0.2 * costs.client_framework);
        served + one_way + 0.6 * costs.client_framework
    }
}
