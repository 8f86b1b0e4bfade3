//! Recognizes the software of a broker, which the protocol does not name.

use serde::Serialize;
use trialog_extension::Report;
use trialog_extension::report::software::SoftwareReport;
use trialog_wire::wire::ApiKey;

use super::connection::Connection;

/// The key of LeaderAndIsr, which only a broker of Kafka with ZooKeeper serves.
const LEADER_AND_ISR: i16 = 4;

/// What a broker runs, in the order of how much the commands know about it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Software {
    /// The broker reports that it runs Trialog, as it does from 0.8.0 on.
    Trialog,
    /// The broker has the APIs and features of Apache Kafka, with KRaft or with ZooKeeper.
    Kafka,
    /// Another implementation of the protocol, or Trialog before 0.8.0.
    Unknown,
}

impl Connection {
    /// The software of this broker, which has the id `broker`. Only the first call sends a request.
    pub fn software(&mut self, broker: i32) -> Result<Software, String> {
        let software = match self.software {
            Some(known) => known,
            None => self.identify(broker)?,
        };
        self.software = Some(software);
        Ok(software)
    }

    fn identify(&mut self, broker: i32) -> Result<Software, String> {
        if self.version(ApiKey::DescribeConfigs).is_none() {
            return Ok(Software::Unknown);
        }
        if SoftwareReport::read(&self.call(&SoftwareReport::request(broker))?).is_some() {
            return Ok(Software::Trialog);
        }
        // Trialog before 0.8.0 lacks the APIs for delegation tokens. The releases of Kafka that
        // lack them in KRaft mode have only an older DescribeCluster.
        let is_early_trialog = self.version(ApiKey::DescribeDelegationToken).is_none()
            && self.version(ApiKey::DescribeCluster) >= Some(2);
        let has_kraft = self.has_metadata_version && !is_early_trialog;
        if has_kraft || self.advertises(LEADER_AND_ISR) {
            Ok(Software::Kafka)
        } else {
            Ok(Software::Unknown)
        }
    }
}
