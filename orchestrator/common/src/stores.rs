//! Databases, caches, queues and mail catchers. Development files publish their ports, with a weak
//! password or none.

/// The names of PostgreSQL's images. Each list has the last parts of names, separated by spaces.
pub const POSTGRES: &str = "postgres postgresql postgis pgvector timescaledb timescaledb-ha";
/// Those of Redis and its forks.
pub const REDIS: &str = "redis redis-stack redis-stack-server valkey";
/// Those of other databases.
pub const DATABASES: &str = "mysql mariadb percona mongo mongodb clickhouse-server";
/// Those of search engines.
pub const SEARCH_ENGINES: &str = "elasticsearch opensearch";
const OTHERS: &str = "memcached rabbitmq mailpit mailhog maildev mailcatcher";

/// The default ports of SQL Server, Oracle, etcd, MySQL, PostgreSQL, AMQP, CouchDB, Redis,
/// PgBouncer, Cassandra, Elasticsearch, memcached, RabbitMQ's UI, Redis Sentinel and MongoDB.
const PORTS: [u16; 15] = [
    1433, 1521, 2379, 3306, 5432, 5672, 5984, 6379, 6432, 9042, 9200, 11211, 15672, 26379, 27017,
];

/// The last part of an image's name, without its tag and digest.
pub fn short_name(image: &str) -> &str {
    let name = image.split('@').next().unwrap_or(image);
    let name = name.rsplit('/').next().unwrap_or(name);
    name.split(':').next().unwrap_or(name)
}

/// The values that options or variables with these `names` have in the `parts` of a command and an
/// environment. A variable such as `REDIS_ARGS` can hold options.
pub fn option_values<'a>(parts: impl Iterator<Item = &'a String>, names: &str) -> Vec<&'a str> {
    let words = Vec::from_iter(parts.flat_map(|part| part.split([' ', '\n', '='])));
    let pairs = words.windows(2);
    let pairs = pairs.filter(|pair| names.split(' ').any(|name| name == pair[0]));
    pairs
        .map(|pair| pair[1].trim_matches(['"', '\'']))
        .collect()
}

/// Whether a store listens on the `target` port of a container with this image.
pub fn is_store(image: &str, target: u16) -> bool {
    is_store_port(target) || is_store_image(image)
}

/// Whether it is the default port of a store.
pub fn is_store_port(port: u16) -> bool {
    PORTS.contains(&port)
}

/// Whether an image has the name of a store's.
pub fn is_store_image(image: &str) -> bool {
    let lists = [POSTGRES, REDIS, DATABASES, SEARCH_ENGINES, OTHERS];
    let mut names = lists.into_iter().flat_map(|list| list.split(' '));
    names.any(|name| name == short_name(image))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn store_is_known_by_its_image_or_by_its_port() {
        assert!(is_store(
            "registry.test:5000/bitnami/redis:7@sha256:0",
            7000
        ));
        assert!(is_store("axllent/mailpit", 8025));
        assert!(is_store("shop-db:latest", 5432));
        assert!(!is_store("redis/shop:latest", 80));
    }
}
