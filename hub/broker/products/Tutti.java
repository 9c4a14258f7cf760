package tutti;

import com.hivemq.extension.sdk.api.ExtensionMain;
import com.hivemq.extension.sdk.api.auth.SimpleAuthenticator;
import com.hivemq.extension.sdk.api.auth.parameter.*;
import com.hivemq.extension.sdk.api.auth.parameter.TopicPermission.*;
import com.hivemq.extension.sdk.api.packets.auth.*;
import com.hivemq.extension.sdk.api.parameter.*;
import com.hivemq.extension.sdk.api.services.Services;
import com.hivemq.extension.sdk.api.services.builder.Builders;
import java.io.FileInputStream;
import java.security.cert.CertificateFactory;

public class Tutti implements ExtensionMain, SimpleAuthenticator {
  // Access rules: user ("" means every user), action, topic filter.
  static final String[][] RULES = {
@RULES@  };

  public void extensionStart(ExtensionStartInput in, ExtensionStartOutput out) {
    Services.securityRegistry().setAuthenticatorProvider(client -> this);
  }

  public void extensionStop(ExtensionStopInput in, ExtensionStopOutput out) {}

  public void onConnect(SimpleAuthInput in, SimpleAuthOutput out) {
    String name = in.getClientInformation().getClientId();
    if (!isCertified(in, name)) {
      out.failAuthentication();
      return;
    }
    var allowed = out.getDefaultPermissions();
    for (String[] rule : RULES) {
      if (rule[0].isEmpty() || rule[0].equals(name)) {
        allowed.add(Builders.topicPermission().type(PermissionType.ALLOW)
            .activity(MqttActivity.valueOf(rule[1]))
            .topicFilter(rule[2].replace("%u", name)).build());
      }
    }
    allowed.setDefaultBehaviour(DefaultAuthorizationBehaviour.DENY);
    out.authenticateSuccessfully();
  }

  static boolean isCertified(SimpleAuthInput in, String name) {
    try (var list = new FileInputStream("@CRL@")) {
      var shown = in.getConnectionInformation().getClientTlsInformation()
          .orElseThrow().getClientCertificate().orElseThrow();
      var revoked = CertificateFactory.getInstance("X.509").generateCRL(list);
      return shown.getSubjectX500Principal().getName().equals("CN=" + name)
          && !revoked.isRevoked(shown);
    } catch (Exception error) {
      System.err.println("tutti: cannot check a certificate: " + error);
      return false;
    }
  }
}
