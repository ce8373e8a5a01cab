package shop;

import static org.assertj.core.api.Assertions.assertThat;

import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.regex.Pattern;
import org.junit.jupiter.api.Test;

class GuideTest {
  private static final Pattern CODE_BLOCK = Pattern.compile("```\\w+\n(.*?)```", Pattern.DOTALL);

  @Test
  void everyCodeBlockIsPartOfTheApplication() throws IOException {
    var sources = new StringBuilder(Files.readString(Path.of("pom.xml")));
    try (var paths = Files.walk(Path.of("src/main"))) {
      for (var file : paths.filter(Files::isRegularFile).toList()) {
        sources.append(Files.readString(file));
      }
    }
    var guide = Files.readString(Path.of("../../docs/guides/spring.md"));
    assertThat(CODE_BLOCK.matcher(guide).results())
        .isNotEmpty()
        .allSatisfy(block -> assertThat(sources).containsIgnoringWhitespaces(block.group(1)));
  }
}
