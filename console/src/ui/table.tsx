import type { ComponentChildren } from "preact";
import { formatCount, NONE } from "../lib/format";
import { useParams } from "../lib/navigation";
import { Scrollable } from "./layout";

export interface Column<Row> {
  title: string;
  /** A control to show instead of the title. */
  header?: ComponentChildren;
  cell: (row: Row) => ComponentChildren;
  /** `text` wraps long values, and `end` aligns to the right. */
  layout?: "text" | "end";
  /** Whether a phone omits the column. */
  secondary?: boolean;
}

interface TableProps<Row> {
  rows: Row[];
  columns: Column<Row>[];
  rowKey: (row: Row, index: number) => string | number;
  empty?: ComponentChildren;
}

export function Table<Row>({ rows, columns, rowKey, empty }: TableProps<Row>) {
  if (rows.length === 0) return <>{empty}</>;
  return (
    <Scrollable>
      <table>
        <thead>
          <tr>
            {columns.map(({ title, header, layout, secondary }) => (
              <th key={title} scope="col" class={layout} data-secondary={secondary}>
                {header ?? title}
              </th>
            ))}
          </tr>
        </thead>
        <tbody>
          {rows.map((row, index) => (
            <tr key={rowKey(row, index)}>
              {columns.map(({ title, layout, secondary, cell }) => (
                <td key={title} class={layout} data-secondary={secondary}>
                  {formatCell(cell(row))}
                </td>
              ))}
            </tr>
          ))}
        </tbody>
      </table>
    </Scrollable>
  );
}

function formatCell(value: ComponentChildren) {
  if (!value) return <span class="muted">{value === 0 ? 0 : NONE}</span>;
  return typeof value === "number" ? formatCount(value) : value;
}

/** Links that change a parameter of the URL. Two lists on one page need different parameters. */
export function Pager({ next, param = "page" }: { next?: string | null; param?: string }) {
  const { params, hrefWith } = useParams();
  if (!params[param] && !next) return null;
  return (
    <nav class="row pager" aria-label="Pages">
      {params[param] && (
        <a class="button" href={hrefWith({ [param]: undefined })}>
          First page
        </a>
      )}
      {next && (
        <a class="button" href={hrefWith({ [param]: next })}>
          Next page
        </a>
      )}
    </nav>
  );
}
