"""Configuration for HiveMQ.

HiveMQ leaves access rules to extensions, so the rules are the source of a small
extension (``Tutti.java``) that works in every edition. A script compiles it and
converts the keys into Java key stores.
"""

import shlex
from collections.abc import Iterator, Mapping
from pathlib import Path

from hub.broker.mosquitto_config import CA_FILE, CERT_FILE, CRL_FILE, KEY_FILE, BrokerLimits
from hub.broker.products import grants
from hub.broker.products.grants import ExternalBroker

CONFIG_FILE = "config.xml"
RULES_FILE = "Tutti.java"
SCRIPT_FILE = "install.sh"

CONFIG_TEMPLATE = """\
<?xml version="1.0"?>
<hivemq>
  <listeners>
    <tls-tcp-listener>
      <port>{at.port}</port>
      <bind-address>0.0.0.0</bind-address>
      <tls>
        <protocols><protocol>TLSv1.3</protocol></protocols>
        <client-authentication-mode>REQUIRED</client-authentication-mode>
        <keystore>
          <path>{at.folder}/server.p12</path>
          <password>no-secret</password>
          <private-key-password>no-secret</private-key-password>
        </keystore>
        <truststore>
          <path>{at.folder}/ca.p12</path>
          <password>no-secret</password>
        </truststore>
      </tls>
    </tls-tcp-listener>
  </listeners>
  <mqtt>
    <queued-messages>
      <max-queue-size>{limits.queued_max}</max-queue-size>
    </queued-messages>
    <packets><max-packet-size>{limits.packet_max}</max-packet-size></packets>
  </mqtt>
  <anonymous-usage-statistics><enabled>false</enabled></anonymous-usage-statistics>
</hivemq>
"""
SCRIPT_TEMPLATE = """\
#!/bin/sh
# Run as HiveMQ's account, with its folder: sh install.sh /opt/hivemq
set -eu
umask 077
home=$(realpath "$1")
into=$home/extensions/tutti
cd {folder}
openssl pkcs12 -export -in {certificate} -inkey {key} -out server.p12 \\
    -passout pass:no-secret
rm -f ca.p12
keytool -importcert -noprompt -file {ca} -keystore ca.p12 -storepass no-secret
javac -proc:none -cp "$home/bin/*" -d classes {rules}
mkdir -p "$into" classes/META-INF/services
echo tutti.Tutti >classes/META-INF/services/com.hivemq.extension.sdk.api.ExtensionMain
jar cf "$into/tutti.jar" -C classes .
cat >"$into/hivemq-extension.xml" <<END
<hivemq-extension>
  <id>tutti</id><name>Tutti</name><version>1</version><priority>10000</priority>
</hivemq-extension>
END
"""
JAVA_EXTENSION_SOURCE_PATH = Path(__file__).with_name(RULES_FILE)
"""Java source of the extension, with the placeholders ``@RULES@`` and ``@CRL@``."""


def render_files(broker: ExternalBroker) -> Mapping[str, str]:
    """Return HiveMQ's configuration files by name."""
    source = JAVA_EXTENSION_SOURCE_PATH.read_text().replace("@RULES@", "".join(_rules(broker)))
    folder = shlex.quote(broker.folder)
    script = SCRIPT_TEMPLATE.format(
        folder=folder, ca=CA_FILE, certificate=CERT_FILE, key=KEY_FILE, rules=RULES_FILE
    )
    return {
        CONFIG_FILE: CONFIG_TEMPLATE.format(at=broker, limits=BrokerLimits()),
        RULES_FILE: source.replace("@CRL@", f"{broker.folder}/{CRL_FILE}"),
        SCRIPT_FILE: script,
    }


def _rules(broker: ExternalBroker) -> Iterator[str]:
    for grant in grants.list_topic_permissions(broker):
        for verb, topics in (("SUBSCRIBE", grant.reads), ("PUBLISH", grant.writes)):
            for topic in topics:
                yield f'    {{"{grant.user}", "{verb}", "{topic}"}},\n'
