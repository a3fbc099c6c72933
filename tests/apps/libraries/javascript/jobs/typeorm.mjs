// Saves, finds and updates related entities in SQLite.

import { DatabaseSync } from "node:sqlite";

import * as orm from "typeorm";

import { orders } from "../data.mjs";
import { decorate } from "../decorate.mjs";

class Order {}
class Item {}
const items = orm.OneToMany(() => Item, "order", { cascade: true });
decorate(
  Order,
  {
    id: [Number, orm.PrimaryColumn()],
    customer: [String, orm.Column()],
    state: [String, orm.Column(), orm.Index()],
    placed: [Date, orm.Column()],
    total: [Number, orm.Column("real")],
    items: [Array, items],
  },
  [orm.Entity()],
);
decorate(
  Item,
  {
    id: [Number, orm.PrimaryGeneratedColumn()],
    sku: [String, orm.Column()],
    quantity: [Number, orm.Column()],
    order: [Order, orm.ManyToOne(() => Order, "items"), orm.Index()],
  },
  [orm.Entity()],
);

/** What TypeORM uses of better-sqlite3, whose addon Node.js would have to compile. */
class Database {
  #inner = new DatabaseSync(":memory:");
  /** @param {string} text */
  pragma(text) {
    return this.#inner.prepare(`PRAGMA ${text}`).all();
  }
  /** @param {string} text */
  exec(text) {
    this.#inner.exec(text);
  }
  /** @param {string} text */
  prepare(text) {
    const statement = this.#inner.prepare(text);
    return Object.assign(statement, { reader: statement.columns().length > 0 });
  }
  close() {
    this.#inner.close();
  }
}

/** @param {number} scale */
export default async function (scale) {
  const source = await new orm.DataSource({
    type: "better-sqlite3",
    driver: Database,
    database: ":memory:",
    entities: [Order, Item],
    synchronize: true,
  }).initialize();
  const repository = source.getRepository(Order);
  for (const order of orders(20 * scale))
    await repository.save(repository.create({ ...order, placed: new Date(order.placed) }));
  await repository.update({ state: "open", total: orm.MoreThan(1000) }, { state: "paid" });
  const found = await repository.find({
    relations: { items: true },
    order: { id: "DESC", items: { id: "ASC" } },
  });
  await source.destroy();
  return found;
}
