"""`./dev night release`: every mechanism once, on real parts.

The first part is `./dev test`, and the others add only the mechanisms that it leaves out. Variants
of a fault belong in the simulator, or in an exhaustive part.
"""

from tests.night.steps import Part, firmware_with


def on_labs(*tests: str) -> tuple[str]:
    """Return the step for some ``file`` or ``file::test`` of tests/integration; slowest first."""
    paths = []
    for each in tests:
        file, _, test = each.partition("::")
        path = f"tests/integration/test_{file}.py"
        paths.append(f"{path}::test_{test}" if test else path)
    return (f"integration-long -n 3 {' '.join(paths)}",)


RELEASE_PARTS = {
    "release-test": Part(10, "`./dev test`", ("test",)),
    "release-sim": Part(
        30,
        "all of tests/sim, each simulation with new seeds, and the generated files",
        (
            "sim-combined 50",
            "sim-unattended 6",
            "sim-strict 10",
            "sim-jobs 10",
            "sim-sites 10",
            "sim-data 20",
            "sim-addresses 50",
            "sim-upgrades 20",
            "sim-rollouts 4",
            "unit-long tests/sim tests/edge/tools/ctl/commands/test_node_replace.py",
            "unit-long tests/test_references.py tests/test_surface.py",
            "unit-long tests/edge/tools/image/package/test_environment.py",
        ),
    ),
    "release-rollouts": Part(
        25,
        "rollouts, update windows, secret rotation, bundles, deploy keys and operators",
        on_labs(
            "offline_bundles",
            "default_rollout::revision_that_cannot_have_changed_data_rolls_back",
            "layout_edits::edit_runs_one_copy_and_loses_no_write_silently[rename]",
            "secret_rotation",
            "rollouts",
            "rollout_failover::a_restarted_standby_takes_over_the_new_revision_without_the_hub",
            "update_order::update_with_a_rollout",
            "busy_updates",
            "site_windows",
            "ctl_rollout",
            "fail_on::idle_line_waits_and_rolls_back_without_the_hub",
            "pipelines::the_examples_release_an_image",
            "operator_succession::new_device_and_operator_recognise_the_old_devices",
            "secret_removal::value_leaves_hub_and_device_for_good_and_can_be_set_again",
            "audit",
            "console::restarts_a_replica",
            "console_isolation",
            "console_service::two_users_read_logs_and_restart_and_the_audit_log_names_each",
            "site_links::a_moved_device_brings_nothing_along",
        ),
    ),
    "release-workloads": Part(
        20,
        "functions, autoscaling, VMs, GPUs, builds, shared and mounted images, and alerts",
        on_labs(
            "kubernetes_lab::a_client_reads_the_old_rows_through_the_generated_route",
            "alerts::lost_device_alerts_once_by_edgectl_mqtt_and_webhook",
            "virtual_machines::a_guest_boots_answers_at_its_console_and_powers_off",
            "scaling",
            "compose_health::conditions_order_the_first_start_an_update_and_a_reboot",
            "compose_health::service_that_dies_after_two_seconds_fails_every_deploy",
            "functions::each_message_starts_a_run_in_order_without_the_hub",
            "functions::http_post_returns_the_output_or_the_failed_run",
            "cdi::podman_resolves_the_names_that_devices_report",
            "cdi::compose_service_on_the_host_network_gets_its_gpu",
            "builds::a_dockerfile_runs_on_every_device",
            "builds::a_small_change_is_uploaded_as_a_delta",
            "deploy_watch::each_save_is_deployed_and_its_log_is_printed",
            "image_sharing::three_devices_download_each_layer_once",
            "image_mounts::images_are_mounted_read_only_and_lead_nowhere_on_the_host",
            "inventory::the_inventory_agrees_with_the_device",
            "shared_network",
            "stop_order::a_deletion_stops_local_dependants_first",
            "memory_reserve",
            "swarm_stack::services_run_where_the_stack_file_says",
            "self_healing::stale_pid_file_heals_after_a_power_cut",
        ),
    ),
    "release-data": Part(
        30,
        "replication, restore points, backups, a full disk, a planned reboot and slow restarts",
        on_labs(
            "replication",
            "slow_restarts::a_group_and_the_address_outlast_restarts",
            "replication_tails::failover_that_lost_nothing_leaves_only_a_copy",
            "replication_boots::restored_disk_yields_to_the_newer_copy",
            "no_settings::a_power_cut_raises_an_alert_and_loses_nothing",
            "outlived_standby::standby_that_shut_down_waits_without_the_hub",
            "volume_versions::dropped_table_returns_after_the_printed_undo",
            "backup_replacements::all_three_devices_of_a_shop_are_replaced",
            "backup_exclusions::a_deploy_warns_of_a_repository_that_the_server_refuses",
            "backup_exclusions::excluded_files_are_neither_copied_nor_uploaded",
            "full_disk::device_that_boots_with_a_full_disk_is_repaired_remotely",
            "reboot::a_site_reboots_without_losing_a_request_or_data",
        ),
    ),
    "release-shop": Part(
        15,
        "the example shop at three sites, and a power cut of its `leader` database",
        (*on_labs("shop"), "soak-leader power-cut:leader"),
    ),
    "release-soak": Part(
        10,
        "a real application through five events, and a disk that turns read-only",
        on_labs(
            "sick_devices::sick_primary_fails_over[read-only-disk]",
            "soak::a_real_application_keeps_working_through_ordinary_events[split]",
        ),
    ),
    "release-network": Part(
        25,
        "sites, gateways, proxies, DNS, IPv6, link stalls, enrolment, several hubs and the lab",
        on_labs(
            "hubs_lab::status_doctor_and_events_show_the_leader",
            "hubs_lab::follower_replaces_a_lost_leader[kill-boot]",
            "node_replace",
            "wipe",
            "held_sites",
            "two_sites",
            "each_site",
            "floating_address::idle_client_is_reset_and_served_again_without_the_hub",
            "stalls::only_the_first_stall_causes_a_takeover_and_doctor_names_the_link",
            "hub_proxy",
            "proxied_site::a_fault_is_named_and_the_site_returns[tls-inspection-proxy-tls-TLS]",
            "network_trials::a_confirmed_proxy_outlasts_a_power_cut_and_can_be_removed",
            "shared_port::a_client_hello_in_several_segments_reaches_the_broker",
            "indirect_reports",
            "lab_changes",
            "mesh::mdns_finds_devices_after_all_addresses_change",
            "site_dns::only_device_answers_beside_a_listener_on_loopback",
            "connections::failover_resets_a_reading_caller",
            "ipv6_fleet",
            "forwarding::a_device_with_a_container_is_no_router",
            "unattended",
        ),
    ),
    "release-upgrades": Part(
        30,
        "upgrades from the last release, packages under systemd, SSH, and the hub's image",
        on_labs(
            "package_upgrades::a_released_device_upgrades_rolls_back_and_upgrades_twice",
            "hub_upgrade::release_that_migrates_and_crashes_is_rolled_back_with_the_backup",
            "hub_upgrade::good_release_is_committed_although_the_command_is_killed",
            "hub_container::the_fleet_survives_a_new_image",
            "upgrade_defaults",
            "package_outdated::it_starts_no_second_copy_before_or_after_its_uplink_returns[0.4.0]",
            "upgrade::a_fleet_goes_over_machine_by_machine[hub]",
            "upgrade::the_way_back",
            "device_access::ssh_runs_a_command_without_podman_and_is_audited",
            "log_forwarding::logs_arrive_once_both_manifests_allow_it",
        ),
    ),
    "release-interop": Part(
        15,
        "the tutorials, a Compose stack, Prometheus, API and MQTT clients, and the workflows",
        (
            *on_labs(
                "getting_started",
                "tutorial::tutorial_commands_work_verbatim[podman5]",
                "tutorial::cold_rooms_tutorial_leads_to_a_chart_and_a_notification",
                "readme",
                "release_build::the_readme_installs_a_fleet_on_a_machine_without_python",
                "first_fleet",
                "api_example",
            ),
            "workflows",
            "compose -k \"'five_services and tutti'\"",
            "interop -k \"'test_prometheus or behind_live or mosquitto'\"",
        ),
    ),
    "release-debian": Part(
        30,
        "the package on Debian 13, with its unit and AppArmor",
        ("stock -k \"'trixie and sandbox'\"",),
    ),
    "release-image": Part(
        30,
        "a device image: one build, one rollback and one upgrade",
        firmware_with("upgrade_rollbacks", "\"'crash or second_wave'\""),
    ),
    "release-debian-13": Part(
        30,
        "an image of the last release upgrades to Debian 13 with its data",
        firmware_with("debian_upgrade", "committed"),
    ),
}
