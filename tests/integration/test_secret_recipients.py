"""Which devices get secrets, with a real hub and fake devices.

Neither a leaked join file nor a removed or scoped operator leads to a secret.
"""

import shutil

import pytest

from edge.errors import RequestError
from tests.support import fake_devices, hubs, secret_shop

shop = secret_shop.new_shop
SET = ("secret", "set", "till/card", "--from-file", "-")


def test_first_approval_needs_confirmation(shop):
    """Without a terminal it needs `node approve`; the secret's value is kept meanwhile."""
    shop.ec("deploy", shop.manifest("till", "card"), code=6)
    done = shop.ec(*SET, "--yes", given=b"1", code=1)
    id_of_n1 = shop.stage.puppets["n1"].id
    assert f"n1 at lab: {id_of_n1}, joined 20" in done.stderr
    assert "n1 did not get till/card: it is not approved" in done.stderr
    assert shop.held("n1") == {"n1": {}}
    shop.ec("node", "approve", "n1")
    shop.ec("secret", "sync")
    shop.site.until("n1 holds it", lambda: shop.held("n1")["n1"] == {"till/card": b"1"})


def test_leaked_join_file_gives_no_secret(shop):
    """The next rotation lists the unknown device and skips it."""
    shop.stage.join("leaked", shop.join)
    done = shop.ec(*SET, given=b"2", code=1)
    stranger = shop.stage.puppets["leaked"]
    assert f"leaked at lab: {stranger.id}" in done.stderr
    shop.site.until("n1 holds it", lambda: shop.held("n1")["n1"] == {"till/card": b"2"})
    assert "no secrets for leaked" in shop.ec("secret", "sync", code=1).stderr
    assert stranger.secrets == {}
    shop.ec("node", "revoke", "leaked", "--yes")
    assert "approve" not in shop.ec(*SET, given=b"3").stderr


@pytest.mark.long
def test_label_by_a_scoped_operator_does_not_block_rotation(shop):
    """The approval keeps its own scope, whoever changes labels."""
    bob = shop.operator("bob", "--site", "lab", "--scope", "bobs")
    bob.edgectl("node", "label", "n1", "shelf=3")
    done = shop.ec(*SET, given=b"4")
    assert "encrypted till/card for 1 device" in done.stderr
    shop.site.until("n1 holds it", lambda: shop.held("n1")["n1"] == {"till/card": b"4"})


@pytest.mark.long
def test_claiming_a_deployment_name_gives_no_existing_secret(shop):
    """The secret has fleet scope, so it must be set again for the scoped deployment."""
    words = ("secret", "set", "sensor/token", "--from-file", "-", "--yes")
    shop.ec(*words, given=b"fleet")
    bob = hubs.Site(
        folder=shop.site.folder / "bob", port=shop.site.port, broker_port=shop.site.broker_port
    )
    manifest = shop.manifest("sensor", "token", sites='["lab"]')
    bob.edgectl("deploy", manifest, "--timeout", "2s", "--yes", code=6)
    done = shop.ec("secret", "sync", "--yes")
    assert "set it again if this deployment should have it" in done.stderr
    assert "sensor/token" not in shop.held("n1")["n1"]
    shop.ec(*words, given=b"for bob")

    def is_there():
        return shop.held("n1")["n1"].get("sensor/token") == b"for bob"

    shop.site.until("n1 holds what was meant", is_there)


@pytest.mark.long
def test_plan_and_deploy_reject_the_same_scope_violations(shop):
    gus = shop.operator("gus", "--site", "lab", "--label", "shelf=3", "--scope", "guss")
    for command in ("plan", "deploy"):
        output = gus.edgectl(command, shop.manifest("wide"), code=4).stderr
        assert 'limit it with sites = ["lab"] and require = ["shelf=3"]' in output
        output = gus.edgectl(command, shop.manifest("till", "card"), code=4).stderr
        assert "--scope guss" in output


@pytest.mark.long
def test_handover_needs_an_approval_that_the_new_scope_accepts(shop):
    ida = shop.operator("ida", "--site", "east")
    shop.enrol("e1", ida.edgectl("token", "create", "--site", "east").stdout, ida)
    ida.edgectl("secret", "set", "kiosk/pin", "--from-file", "-", given=b"7")
    deploy = ("deploy", shop.manifest("kiosk", "pin", sites='["east"]'), "--yes")
    ida.edgectl(*deploy)
    assert "node approve e1" in shop.ec(*deploy, "--fleet-wide", code=4).stderr
    ida.edgectl(*deploy)
    shop.ec("node", "approve", "e1")
    shop.ec(*deploy, "--fleet-wide")
    ida.edgectl(*deploy, code=4)
    shop.ec("delete", "kiosk")
    shop.ec("node", "revoke", "e1", "--yes")


@pytest.mark.long
def test_token_of_a_removed_operator_is_void(shop):
    """Existing members stay, and the command lists the tokens to revoke."""
    anna = shop.operator("anna")
    words = ("token", "create", "--site", "lab", "--uses", "5")
    join = anna.edgectl(*words).stdout
    shop.stage.join("n2", join)
    done = shop.ec("operator", "remove", "anna")
    assert "n2" in done.stderr
    assert "token revoke v-" not in done.stderr
    assert done.stderr.split("edgectl ")[1].startswith("operator countersign anna")
    with pytest.raises(RequestError, match="signer is no longer authorised"):
        fake_devices.FakeDevice("late", join).enrol()
    (void,) = [row for row in shop.rows("token", "list") if row["state"] == "void"]
    shop.ec("token", "revoke", void["id"], "--yes")
    states = {row["name"]: row["state"] for row in shop.rows("get", "nodes")}
    assert (states["n1"], states["n2"]) == ("ready", "revoked")


@pytest.mark.long
def test_revokes_a_void_token_that_this_machine_never_saw(shop):
    eve = shop.operator("eve")
    join = eve.edgectl("token", "create", "--site", "lab", "--uses", "5").stdout
    shop.stage.join("n4", join)
    shop.stage.join("n5", join)
    carl = shop.operator("carl")
    shop.ec("operator", "remove", "eve")
    carl.edgectl("node", "revoke", "n4", "--yes")
    (void,) = [row for row in carl.rows("token", "list") if row["state"] == "void"]
    carl.edgectl("token", "revoke", void["id"], "--yes")
    states = {row["name"]: row["state"] for row in shop.rows("get", "nodes")}
    assert (states["n4"], states["n5"]) == ("revoked", "revoked")


@pytest.mark.long
def test_redeploy_signs_a_removed_operators_deployment_again(shop):
    """Devices that join later can then verify it."""
    dora = shop.operator("dora")
    manifest = shop.manifest("radio")
    words = ("deploy", manifest, "--yes")
    dora.edgectl(*words)
    assert "radio: revision 1 unchanged" in shop.ec(*words).stderr
    shop.ec("operator", "remove", "dora")
    output = dora.edgectl("doctor", code=1).stdout
    assert "root removed the operator who signed" in output
    assert "ask the holder of the root key" in output
    assert "edgectl operator add" in dora.edgectl("ps", code=4).stderr
    assert "radio: revision 2 accepted" in shop.ec(*words).stderr
    assert "radio: revision 2 unchanged" in shop.ec(*words).stderr


@pytest.mark.long
@pytest.mark.parametrize("how", ["removed", "replaced"])
def test_new_machine_sees_what_a_former_key_signed(shop, how):
    """The revocation list is signed again; a deployment is reported until it is."""
    former, manifest = shop.operator(how), shop.manifest(how, "pin")
    words = ("secret", "set", f"{how}/pin", "--from-file", "-", "--yes")
    shop.ec("node", "approve", "n1")  # a scoped operator's label has hidden it from new machines
    former.edgectl(*words, given=b"1")
    former.edgectl("deploy", manifest, "--yes")
    shop.stage.join(how, shop.ec("token", "create", "--site", "lab").stdout)
    former.edgectl("node", "revoke", how, "--yes")
    if how == "removed":
        shop.ec("operator", "remove", how)
    else:
        shutil.rmtree(former.folder)
        shop.operator(how)
    later = shop.operator(f"after-{how}")
    assert "rejected revocation" not in later.edgectl(*words, given=b"2", code=1).stderr
    assert shop.held("n1")["n1"][f"{how}/pin"] == b"1"
    assert f"skipped {how}" in later.edgectl("secret", "sync", "--yes", code=None).stderr
    later.edgectl("deploy", manifest, "--yes")
    shop.site.until("n1 holds it", lambda: shop.held("n1")["n1"][f"{how}/pin"] == b"2")
    shop.ec("delete", how)


@pytest.mark.long
def test_revoking_works_after_the_signer_of_the_list_is_gone(shop):
    """No machine ever accepted that list, and the hub refuses one that drops its entries."""

    def new_token():
        before = {row["id"] for row in shop.rows("token", "list")}
        shop.ec("token", "create", "--site", "lab")
        (token,) = {row["id"] for row in shop.rows("token", "list")} - before
        return token

    old = new_token()
    shop.operator("lost").edgectl("token", "revoke", old, "--yes")
    with shop.only_the_root_key():
        shop.ec("operator", "remove", "lost")
    new = new_token()
    assert old in shop.ec("token", "revoke", new, "--yes", code=1).stderr
    shop.ec("token", "revoke", new, "--yes", given=b"y\n")
    states = {row["id"]: row["state"] for row in shop.operator("heir").rows("token", "list")}
    assert states[old] == states[new] == "revoked"


@pytest.mark.long
def test_secret_of_a_removed_operator_can_be_set_again(shop):
    """It works at once, although no other operator saw its version."""
    finn = shop.operator("finn")
    words = ("secret", "set", "kiosk/pin", "--from-file", "-", "--yes")
    finn.edgectl(*words, given=b"1")
    shop.ec("operator", "remove", "finn")
    shop.ec(*words, given=b"2")


@pytest.mark.long
def test_device_approved_by_a_removed_operator_can_be_approved_again(shop):
    ivan = shop.operator("ivan")
    shop.stage.join("n6", shop.join)
    ivan.edgectl("node", "approve", "n6")
    assert "approved already" in shop.ec("node", "approve", "n6").stderr
    shop.ec("operator", "remove", "ivan")
    assert "n6: approved (" in shop.ec("node", "approve", "n6").stderr
    assert "encrypted till/card for 2 devices" in shop.ec(*SET, given=b"5").stderr


@pytest.mark.long
def test_scoped_operator_is_not_warned_about_other_secrets(shop):
    """It could not seal them."""
    gina = shop.operator("gina", "--site", "lab")
    shop.enrol("n7", shop.join, gina)
    gina.edgectl("secret", "sync", "--yes")
    assert "was not delivered to n7" not in gina.edgectl("doctor", "-o", "wide", code=1).stdout
    assert "till/card was not delivered to n7" in shop.ec("doctor", "-o", "wide", code=1).stdout


@pytest.mark.long
def test_removing_oneself_cannot_revoke_tokens(shop):
    """The operator can no longer sign, so the command fails and says what remains."""
    hugo = shop.operator("hugo")
    done = shop.ec("operator", "remove", "operator", "--revoke-tokens", code=1)
    assert "operator may no longer sign" in done.stderr
    assert "`edgectl token revoke`" in done.stderr
    states = {row["state"] for row in hugo.rows("token", "list")}
    assert "void" in states


@pytest.mark.long
def test_root_removes_operators_without_being_one(shop):
    """Its own operator was just removed, but it must still be able to remove a stolen key."""
    done = shop.ec("operator", "remove", "gina")
    assert "cannot list what the operator signed" in done.stderr
    assert "gina may no longer sign" in done.stderr
