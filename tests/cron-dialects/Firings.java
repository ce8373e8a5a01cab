import java.text.ParseException;
import java.time.Instant;
import java.time.ZoneOffset;
import java.util.Date;
import java.util.Scanner;
import java.util.StringJoiner;
import java.util.TimeZone;
import java.util.function.LongUnaryOperator;

/** Prints the sampled firings of each expression on standard input, for Spring or Quartz. See `record`. */
public class Firings {
    static final long DAY = 86_400;
    static final long START = Instant.parse("2027-01-01T00:00:00Z").getEpochSecond();
    static final long END = Instant.parse("2033-01-01T00:00:00Z").getEpochSecond();

    public static void main(String[] arguments) {
        for (var lines = new Scanner(System.in); lines.hasNextLine(); ) {
            var text = lines.nextLine();
            try {
                System.out.println(sample(arguments[0].equals("Spring") ? spring(text) : quartz(text)));
            } catch (IllegalArgumentException | ParseException _) {
                System.out.println("rejected");
            }
        }
    }

    static String sample(LongUnaryOperator next) {
        var firings = new StringJoiner(" ");
        long first = next.applyAsLong(START - 1);
        for (long at = first; at < END; at = next.applyAsLong(at)) {
            firings.add(Long.toString(at));
            if (at / DAY > first / DAY) {
                at += DAY - 1 - at % DAY;
            }
        }
        return firings.toString();
    }

    static LongUnaryOperator spring(String text) {
        var expression = org.springframework.scheduling.support.CronExpression.parse(text);
        return after -> {
            var next = expression.next(Instant.ofEpochSecond(after).atZone(ZoneOffset.UTC));
            return next == null ? END : next.toEpochSecond();
        };
    }

    static LongUnaryOperator quartz(String text) throws ParseException {
        var expression = new org.quartz.CronExpression(text);
        expression.setTimeZone(TimeZone.getTimeZone("UTC"));
        return after -> {
            var next = expression.getTimeAfter(new Date(after * 1000));
            return next == null ? END : next.getTime() / 1000;
        };
    }
}
