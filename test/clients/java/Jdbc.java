package shop;

public class Jdbc {
  public static void main(String[] arguments) throws Exception {
    String url = System.getenv("SPRING_DATASOURCE_URL");
    // snippet: clients.md#jdbc
  }
}
