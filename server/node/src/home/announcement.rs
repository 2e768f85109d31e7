//! Tells the user where a home node that has started can be reached.

use cleave_core::console::print_line;

use super::{Home, args};
use crate::browser;

impl Home {
    /// Opens a page of the UI in a browser, in the background. An empty path is the first page.
    pub(crate) fn open_browser(&self, path: &str) {
        let page = format!("http://{}{path}", self.addresses.ui);
        let opened = self
            .listener_tasks
            .token()
            .run_until_cancelled_owned(browser::open(page));
        self.listener_tasks.spawn("browser", opened);
    }

    pub(super) async fn print_addresses(&self) {
        print_line(&format!("Cleave   http://{}", self.addresses.ui));
        self.print_access();
        print_line(&format!("ingress  http://{}", self.addresses.ingress));
        if let Some(url) = &self.addresses.public_ingress {
            print_line(&format!("         {url}"));
        }
        self.otlp.addresses().iter().for_each(|line| print_line(line));
        if let Some(machines) = &self.machines {
            for line in machines.joins.instructions().await {
                print_line(&line);
            }
        }
        let count = self.handlers.names().len();
        let folder = self.handlers_folder();
        print_line(&format!("handlers {count} in {}", folder.display()));
        if count == 0 {
            args::next_steps(&folder).iter().for_each(|line| print_line(line));
        }
        for name in self.handlers.loading() {
            print_line(&format!(
                "compiling {name}; `cleave handler ls` shows the progress"
            ));
        }
    }
}
