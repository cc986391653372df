<?php
// Makes the calls that docs/clients.md recommends for PDO, and those that it warns of. Each case has a topic of its own name.
$pdo = new PDO('pgsql:', options: [PDO::ATTR_EMULATE_PREPARES => $argv[1] === 'emulated']);

$bytes = "a\0\xff";
$json = json_encode('a\\b');
$cases = [  // the arguments after the topic, their values, and the positions that are bound with PARAM_LOB
    'bytes' => ['?::bytea, ?', [$bytes, 7], [1]],
    'bytes_without_lob' => ['?::bytea, ?', [$bytes, 7], []],
    'bytes_without_cast' => ['?, ?', [$bytes, 7], [1]],
    'binary_key' => ['?::text, ?::bytea', [$json, $bytes], [2]],
    'binary_key_and_untyped_payload' => ['?, ?::bytea', [$json, $bytes], [2]],
    'nulls' => ['?, ?, ?', [null, null, null], []],
    'empty_object' => ['?, ?, ?', [$json, 7, json_encode((object) [])], []],
    'empty_array' => ['?, ?, ?', [$json, 7, json_encode([])], []],
];

$errors = [];
foreach ($cases as $topic => [$arguments, $values, $lobs]) {
    try {
        $enqueue = $pdo->prepare("SELECT outbox.enqueue('$topic', $arguments)");
        foreach ($values as $index => $value) {
            $enqueue->bindValue($index + 1, $value, in_array($index + 1, $lobs) ? PDO::PARAM_LOB : PDO::PARAM_STR);
        }
        $enqueue->execute();
    } catch (PDOException $error) {
        $errors[$topic] = $error->getCode();
    }
}
echo json_encode((object) $errors);
