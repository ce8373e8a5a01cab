package shop;

import java.io.IOException;
import java.lang.ProcessBuilder.Redirect;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.Collections;
import java.util.List;
import java.util.regex.Pattern;

/** A three-node {@code dwell dev} cluster. It runs the binary in {@code DWELL_BINARY}, or else the one on the path. */
final class DevCluster implements AutoCloseable {
  private static final Pattern NODE = Pattern.compile(" *\\d +\\S+ +(?<amqp>\\S+) +http\\S+ +(?<pid>\\d+) .*");
  private static final Pattern LEADER = Pattern.compile("node (?<id>\\d) leads .*");

  private record Node(String amqpAddress, long pid) {}

  private final List<Node> nodes = new ArrayList<>();
  private final Process process;

  DevCluster(Path directory) throws IOException {
    var binary = System.getenv().getOrDefault("DWELL_BINARY", "dwell");
    process = new ProcessBuilder(binary, "dev", "--data-dir=" + directory).redirectError(Redirect.INHERIT).start();
    for (String line; (line = process.inputReader().readLine()) != null; ) {
      var node = NODE.matcher(line);
      var leader = LEADER.matcher(line);
      if (node.matches()) {
        nodes.add(new Node(node.group("amqp"), Long.parseLong(node.group("pid"))));
      } else if (leader.matches()) {
        Collections.swap(nodes, 0, Integer.parseInt(leader.group("id")) - 1);
        return;
      }
    }
    throw new IOException("dwell dev exited before it had a leader");
  }

  /** Returns the AMQP URIs, with the leader's first. */
  String uris() {
    return String.join(",", nodes.stream().map(node -> "amqp://" + node.amqpAddress()).toList());
  }

  /** Kills the node that was elected at startup. */
  void killLeader() {
    ProcessHandle.of(nodes.getFirst().pid()).orElseThrow().destroyForcibly();
  }

  @Override
  public void close() throws InterruptedException {
    process.toHandle().destroy();
    process.waitFor();
  }
}
