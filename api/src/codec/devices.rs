//! How a node advertises its serial ports: `PATH[|PATH]...` for each, separated by commas.

use crate::NodeDescription;

const LABEL: &str = "skep.devices";

impl NodeDescription {
    /// Declares the node's serial ports, each with all the paths that lead to it.
    pub fn offer_serial_ports(&mut self, ports: &[Vec<&str>]) {
        if !ports.is_empty() {
            let ports = Vec::from_iter(ports.iter().map(|paths| paths.join("|")));
            self.engine_labels.insert(LABEL.to_owned(), ports.join(","));
        }
    }

    /// The index of the serial port that the node offers at `path`.
    pub fn serial_port(&self, path: &str) -> Option<usize> {
        let mut ports = self.engine_labels.get(LABEL)?.split(',');
        ports.position(|paths| paths.split('|').any(|offered| offered == path))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_paths_of_one_port_share_its_index() {
        let mut node = NodeDescription::default();
        node.offer_serial_ports(&[vec!["/a", "/b"], vec!["/c"]]);
        assert_eq!(node.engine_labels["skep.devices"], "/a|/b,/c");
        let found = ["/a", "/b", "/c", "/"].map(|path| node.serial_port(path));
        assert_eq!(found, [Some(0), Some(0), Some(1), None]);
    }
}
