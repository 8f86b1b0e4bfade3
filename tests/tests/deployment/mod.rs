//! What a release ships: the package, the image, the Helm chart, the alerts and the dashboard.

mod helm_chart;
mod prometheus;
mod release;
