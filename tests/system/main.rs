//! Real servers and the operating system: signals, systemd, limits, name resolution, system calls,
//! and disks that hang or fill up. Most of these tests need root or a tool.

mod bursts;
mod clocks;
mod daemon;
mod file_systems;
mod full_disk;
mod host_names;
mod interrupted_repair;
mod power_loss;
mod stalls;
mod system_calls;
mod takeover;
mod unmounted;

fn main() -> std::process::ExitCode {
    let suites = [
        stalls::trials(),
        full_disk::trials(),
        bursts::trials(),
        interrupted_repair::trials(),
        power_loss::trials(),
        host_names::trials(),
        daemon::trials(),
        system_calls::trials(),
        takeover::trials(),
        unmounted::trials(),
        clocks::trials(),
        file_systems::trials(),
    ];
    verify::trials::run(suites.into_iter().flatten().collect())
}
