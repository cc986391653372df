package shop;

import org.flywaydb.core.Flyway;

/** Runs Flyway on the folder sql, with its defaults: Migrate URL [clean] */
public class Migrate {
    public static void main(String[] arguments) {
        var flyway = Flyway.configure().dataSource(arguments[0], "owner", "").locations("filesystem:sql").cleanDisabled(false).load();
        if (arguments.length > 1) {
            flyway.clean();
        }
        flyway.migrate();
    }
}
